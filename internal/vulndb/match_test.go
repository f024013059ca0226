package vulndb_test

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
)

type rec = vulndbtest.Record

// decoded returns a snapshot of records as another member receives it.
func decoded(t *testing.T, records ...rec) *vulndb.Snapshot {
	t.Helper()
	s, err := vulndb.Decode(vulndbtest.Snapshot(t, day1, records...).Bytes())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// stored returns the document that govulncheck receives.
func stored(t *testing.T, s *vulndb.Snapshot, id string) []byte {
	t.Helper()
	_, compressed := s.Record(id)
	z, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// ids lists the matches of a module version, with "?" after each uncertain one.
func ids(s *vulndb.Snapshot, path, version string) string {
	var list []string
	for _, m := range s.Affecting(path, version) {
		if list = append(list, m.ID); m.Uncertain {
			list[len(list)-1] += "?"
		}
	}
	return strings.Join(list, " ")
}

func TestMalwareIsRecognizedOnlyIfTheModuleItselfIsMalicious(t *testing.T) {
	t.Parallel()
	for want, records := range map[bool][]rec{
		true: {
			{Aliases: []string{"MAL-2025-1"}},
			{GitHub: true, CWEs: []string{"CWE-20", "CWE-506"}},
			{Summary: "Malicious code in " + mod},
			{Summary: "Malware in m"},
			{Summary: mod + " contains a backdoor"},
			{Details: "This module is a malicious typosquat, attempting to take advantage of confusion."},
			{Details: "A malicious typosquat."},
			{Details: "Do not use it. This package is\nmalicious."},
			{Details: "Version 1.0.1 of the " + mod + " module contains malicious code which can steal keys."},
			{Details: "A threat actor used stolen credentials to publish a malicious M v1.0.0 release."},
		},
		false: {
			{GitHub: true, CWEs: []string{"CWE-5060"}},
			{Summary: "Path traversal via malicious package name in " + mod},
			{Summary: "Malicious code execution in " + mod},
			{Summary: "Malicious code in templates escapes the sandbox"},
			{Summary: "Malicious module proxy can bypass checksum database"},
			{Details: "This may occur when running go get on a malicious module."},
			{Details: "If the package contains malicious code, the scanner runs it."},
			{Details: "Installing a package that contains malicious code runs it."},
			{Details: "An attacker can register a malicious typosquat."},
			{Details: "This module is a malware scanner. The package contains malware signatures."},
			{Details: "It allows attackers to create a backdoor user."},
		},
	} {
		for _, r := range records {
			r.ID, r.Module = "GO-1", mod
			if got := decoded(t, r).Affecting(mod, "v1.0.0"); len(got) != 1 || got[0].Malware != want {
				t.Errorf("%+v: malware is not %t", r, want)
			}
		}
	}
}

func TestOnlyMalwareMatchesOtherSpellings(t *testing.T) {
	t.Parallel()
	s := decoded(t, rec{ID: "MAL-1", Module: "example.com/Evil"}, rec{ID: "GO-1", Module: "example.com/Evil"})
	for path, want := range map[string]string{
		"example.com/Evil": "GO-1 MAL-1", "example.com/evil": "MAL-1", "example.com/EVIL.git": "MAL-1", "example.com/evil2": "",
	} {
		if got := ids(s, path, "v1.0.0"); got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
	for id, want := range map[string]bool{"MAL-1": true, "GO-1": false} {
		if _, anySpelling := s.Modules(s.Lookup(id)); anySpelling != want {
			t.Errorf("%s: anySpelling = %t", id, anySpelling)
		}
	}
}

func TestRecordAboutAPackageMatchesOnlyModulesThatCanContainIt(t *testing.T) {
	t.Parallel()
	s := decoded(t,
		rec{ID: "GO-1", Module: mod + "/nested", Introduced: "9.0.0"},
		rec{ID: "GO-2", Module: mod, Fixed: "0.0.1", Packages: []string{mod + "/known"}},
		rec{ID: "GO-3", Module: mod + "/sdk"},
		rec{ID: "GHSA-cmd", Module: mod + "/cmd/tool", GitHub: true},
		rec{ID: "GHSA-known", Module: mod + "/known", GitHub: true},
		rec{ID: "GHSA-nested", Module: mod + "/nested/p", GitHub: true},
		rec{ID: "GHSA-v2", Module: mod + "/v2/p", GitHub: true},
		rec{ID: "GHSA-sibling", Module: mod + "x/p", GitHub: true})
	for _, tt := range []struct{ path, version, want string }{
		{mod, "v1.0.0", "GHSA-cmd? GHSA-known"},
		{mod + "/cmd/tool", "v1.0.0", "GHSA-cmd"},
		{mod + "/nested", "v1.0.0", "GHSA-nested?"},
		{mod + "/v2", "v2.0.0", "GHSA-v2?"},
		{mod + "/v3", "v3.0.0", ""},
		{mod + "/other", "v1.0.0", ""},
	} {
		if got := ids(s, tt.path, tt.version); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.path, got, tt.want)
		}
	}
	if got := s.Affecting(mod, "v1.0.0")[0].Packages; !slices.Equal(got, []string{mod + "/cmd/tool"}) {
		t.Errorf("Packages = %v", got)
	}
	if paths, _ := s.Modules(s.Lookup("GHSA-cmd")); !slices.Contains(paths, mod) {
		t.Errorf("Modules = %v", paths)
	}
}

func TestTwinsGiveOneMatchThatIsNoWeakerThanEither(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		goRecord, advisory rec
		id, fixed          string
		malware            bool
	}{
		"equal":                     {rec{Fixed: "1.1.0"}, rec{Fixed: "1.1.0"}, "GO-1", "v1.1.0", false},
		"later fix":                 {rec{Fixed: "1.1.0"}, rec{Fixed: "1.2.0"}, "GO-1", "v1.2.0", false},
		"no fix":                    {rec{}, rec{Fixed: "1.2.0"}, "GO-1", "v1.2.0", false},
		"unreviewed Go record":      {rec{Unreviewed: true, Fixed: "1.9.0"}, rec{Fixed: "1.2.0"}, "GO-1", "v1.2.0", false},
		"unreviewed advisory":       {rec{Fixed: "1.1.0"}, rec{Unreviewed: true}, "GO-1", "v1.1.0", false},
		"withdrawn Go record":       {rec{Withdrawn: true}, rec{Fixed: "1.2.0"}, "GHSA-a", "v1.2.0", false},
		"Go record for other range": {rec{Introduced: "1.5.0"}, rec{Fixed: "1.2.0"}, "GHSA-a", "v1.2.0", false},
		"malware":                   {rec{}, rec{CWEs: []string{"CWE-506"}}, "GO-1", "", true},
		"withdrawn malware":         {rec{}, rec{Withdrawn: true, CWEs: []string{"CWE-506"}}, "GO-1", "", false},
	} {
		a, b := tt.goRecord, tt.advisory
		a.ID, a.Module, a.Aliases, a.Published = "GO-1", mod, []string{"CVE-1"}, day1
		b.ID, b.Module, b.Aliases, b.Published, b.GitHub = "GHSA-a", mod, []string{"CVE-2"}, day1.AddDate(-1, 0, 0), true
		bridge := rec{ID: "INT-1", Module: "corp.example/secret", Aliases: []string{"cve-1", "CVE-2"}}
		s := decoded(t, a, b, bridge)
		got := s.Affecting(mod, "v1.0.0")
		if len(got) != 1 {
			t.Fatalf("%s: got %+v, want one match", name, got)
		}
		m := got[0]
		if m.ID != tt.id || m.Fixed != tt.fixed || m.Malware != tt.malware || !m.Reviewed || !b.Withdrawn && !m.KnownSince().Equal(b.Published) {
			t.Errorf("%s: got %+v, %+v", name, m, m.Record)
		}
		for _, id := range []string{"GO-1", "ghsa-A", "CVE-1", "CVE-2", "INT-1"} {
			if !m.HasID(id) || len(s.Lookup(id)) != 3 {
				t.Errorf("%s: %s does not identify the vulnerability", name, id)
			}
		}
		if len(m.Aliases) != 3 || slices.Contains(m.Aliases, "INT-1") {
			t.Errorf("%s: aliases = %v", name, m.Aliases)
		}
	}
}

func TestMatchesDoNotDependOnTheOrderOfSources(t *testing.T) {
	t.Parallel()
	source := func(r rec) *vulndb.Database { return vulndbtest.Snapshot(t, day1, r).Databases()[0] }
	a := source(rec{ID: "GO-1", Module: mod, Fixed: "1.1.0", Aliases: []string{"GHSA-a"}, Packages: []string{mod + "/p"}})
	b := source(rec{ID: "GHSA-a", Module: mod, Fixed: "1.2.0", GitHub: true})
	var matches [][]vulndb.Match
	for _, order := range [][]*vulndb.Database{{a, b}, {b, a}} {
		s, err := vulndb.Supersede(vulndb.Meta{}, day1, []*vulndb.Database{order[0], order[1]})
		if err != nil {
			t.Fatal(err)
		}
		matches = append(matches, s.Affecting(mod, "v1.0.0"))
	}
	if !reflect.DeepEqual(matches[0], matches[1]) || !slices.Equal(matches[0][0].Packages, []string{mod + "/p"}) {
		t.Errorf("got %+v", matches)
	}
}

func TestNewestCopyOfARecordIsUsedInAnyOrderOfSources(t *testing.T) {
	t.Parallel()
	stale := vulndbtest.Snapshot(t, day1, rec{ID: "GHSA-a", Module: mod, Fixed: "1.0.0", Modified: day1}).Databases()[0]
	current := vulndbtest.Snapshot(t, day2, rec{ID: "GHSA-a", Module: mod, Fixed: "1.2.0", Modified: day2}).Databases()[0]
	for _, order := range [][]*vulndb.Database{{stale, current}, {current, stale}} {
		if s, err := vulndb.Supersede(vulndb.Meta{}, day2, []*vulndb.Database{order[0], order[1]}); err != nil || ids(s, mod, "v1.1.0") != "GHSA-a" {
			t.Errorf("no match, error %v", err)
		}
	}
}

func TestOnlyMatchesThatDependOnAnUnreadableBoundAreMarked(t *testing.T) {
	t.Parallel()
	s, err := build([]byte(`{"id":"GHSA-a","affected":[
		{"package":{"name":"example.com/a","ecosystem":"Go"}` + events("ECOSYSTEM", `{"introduced":"0"},{"fixed":"1.0.1"}`) + `},
		{"package":{"name":"example.com/b","ecosystem":"Go"}` +
		events("ECOSYSTEM", `{"introduced":"0"},{"fixed":"1.0.1"},{"introduced":"1.5.0"},{"fixed":"RELEASE.2024-06-06"}`) + `}]}`))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"example.com/a v1.0.0": false, "example.com/b v1.0.0": false, "example.com/b v1.5.0": true} {
		path, version, _ := strings.Cut(name, " ")
		if got := s.Affecting(path, version); len(got) != 1 || got[0].Unreadable != want || got[0].Uncertain != want {
			t.Errorf("%s: got %+v, want unreadable = %t", name, got, want)
		}
	}
	// Older releases refuse a whole snapshot that has such a bound.
	if doc := stored(t, s, "GHSA-a"); bytes.Contains(doc, []byte("RELEASE")) {
		t.Errorf("stored %s", doc)
	}
}

func TestFixIsAVersionThatTheModuleCanHave(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ path, version, fixed, want string }{
		{mod, "v1.9.0", "2.27.0", ""},
		{mod, "v1.9.0", "2.27.0+incompatible", "v2.27.0+incompatible"},
		{mod, "v2.0.0+incompatible", "2.27.0", "v2.27.0+incompatible"},
		{mod, "v1.0.0", "1.1.0+incompatible", "v1.1.0"},
		{mod, "v1.0.0", "1.1.0+k3s1", ""},
		{mod, "v1.0.0", "1.1.0-0", ""},
		{mod + "/v11", "v11.0.0", "12.0.0", ""},
		{mod + "/v2", "v2.0.0", "2.1.0+incompatible", "v2.1.0"},
		{"gopkg.in/m.v2", "v2.0.0", "2.2.8", "v2.2.8"},
		{"gopkg.in/m.v2", "v2.0.0", "3.0.0", ""},
	} {
		got := decoded(t, rec{ID: "GHSA-a", Module: tt.path, Fixed: tt.fixed}).Affecting(tt.path, tt.version)
		if len(got) != 1 || got[0].Fixed != tt.want {
			t.Errorf("%+v: got %+v", tt, got)
		}
	}
}

func TestGovulncheckGetsNoInventedFixWithoutANote(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		record      rec
		ends, noted bool
	}{
		{rec{Module: mod, Fixed: "1.1.0"}, true, false},
		{rec{Module: mod, LastAffected: "1.0.0"}, true, true},
		{rec{Module: mod, Fixed: "2.27.0"}, true, true},
		{rec{Module: mod + "/v11", Fixed: "12.0.0"}, false, false},
	} {
		tt.record.ID, tt.record.Summary = "GHSA-a", "Flaw"
		s := decoded(t, tt.record)
		data := stored(t, s, "GHSA-a")
		var doc struct{ Summary string }
		if err := json.Unmarshal(data, &doc); err != nil || (doc.Summary != "Flaw") != tt.noted || bytes.Contains(data, []byte(`"fixed"`)) != tt.ends {
			t.Errorf("%+v: stored %s, %v", tt, data, err)
		}
		if r, _ := s.Record("GHSA-a"); r.Summary != "Flaw" {
			t.Errorf("%+v: summary %q", tt, r.Summary)
		}
	}
}

func TestUndatedRecordIsNewOnlyIfItsSourceLackedItBefore(t *testing.T) {
	t.Parallel()
	var records []rec
	for i := range 4 {
		records = append(records, rec{ID: fmt.Sprint("GO-", i), Module: mod})
	}
	old := vulndbtest.Snapshot(t, day1, records[:3]...)
	served := stored(t, vulndbtest.Next(t, old, day2, day2, records...), "GO-3")
	for name, tt := range map[string]struct {
		previous *vulndb.Snapshot
		source   string
		others   []rec
		document []byte
		isNew    bool
	}{
		"new cluster":                {nil, vulndbtest.SourceName, records[:3], records[3].JSON(), false},
		"new cluster behind another": {nil, vulndbtest.SourceName, nil, served, false},
		"added source":               {old, "other", nil, records[3].JSON(), false},
		"same source":                {old, vulndbtest.SourceName, nil, records[3].JSON(), true},
		"fallback source":            {old, "other", records[:3], records[3].JSON(), true},
		"dated record":               {nil, "other", nil, rec{ID: "GO-3", Module: mod, Modified: day2}.JSON(), true},
	} {
		b := vulndb.NewBuilder(tt.previous, day2)
		documents := [][]byte{tt.document}
		for _, r := range tt.others {
			documents = append(documents, r.JSON())
		}
		for _, data := range documents {
			if err := b.Add(data, day2); err != nil {
				t.Fatal(err)
			}
		}
		d, err := b.Database(vulndb.Source{Name: tt.source, Modified: day2})
		if err != nil {
			t.Fatal(err)
		}
		s, err := vulndb.Supersede(vulndb.Meta{}, day2, []*vulndb.Database{d})
		if err == nil {
			s, err = vulndb.Decode(s.Bytes())
		}
		if err != nil {
			t.Fatal(err)
		}
		want := time.Unix(0, 0)
		if tt.isNew {
			want = day2
		}
		if r, _ := s.Record("GO-3"); !r.KnownSince().Equal(want) {
			t.Errorf("%s: known since %v, want %v", name, r.KnownSince(), want)
		}
	}
}

func TestRangeOfCommitsIsUncertainUnlessItHasAllOfThem(t *testing.T) {
	t.Parallel()
	for list, want := range map[string]string{`{"introduced":"0"},{"fixed":"abc"}`: "MAL-1?", `{"introduced":"0"}`: "MAL-1"} {
		if s, err := build([]byte(document(events("GIT", list)))); err != nil || ids(s, mod, "v1.0.0") != want {
			t.Errorf("%s: want %s, error %v", list, want, err)
		}
	}
}
