package proxy

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/vulndb"
)

// pinnedVulnDB is the version whose malware is listed below. The list is model-labelled, from the
// text of the 1,669 records that have a range without a fix, and of the others that mention
// malicious code, a backdoor or a compromise. Read the new ones before you change the version.
const pinnedVulnDB = "golang.org/x/vulndb@v0.0.0-20261105234957-e22db6528018"

func TestRealVulnerabilityRecordsAreAllInterpreted(t *testing.T) {
	t.Parallel()
	root, _ := checkOut(t, realUpstream(t), []string{pinnedVulnDB})
	goRecords, goProbes := readRecords(t, filepath.Join(root, "data", "osv"))
	advisories, probes := readRecords(t, filepath.Join(root, "internal", "genericosv", "testdata", "osv"))
	s, err := vulndb.Supersede(vulndb.Meta{}, time.Now(), []*vulndb.Database{goRecords, advisories})
	if err == nil {
		s, err = vulndb.Decode(s.Bytes())
	}
	if err != nil {
		t.Fatal(err)
	}
	if got := s.Meta().Records; got != 4789+33 {
		t.Errorf("got %d records", got)
	}

	var malware []string
	for _, r := range s.Records() {
		if r.Malware {
			malware = append(malware, r.ID)
		}
		if time.Since(r.KnownSince()) < 30*24*time.Hour {
			t.Errorf("%s gets a new grace period", r.ID)
		}
	}
	if want := []string{"GO-2024-3012", "GO-2025-3451", "GO-2026-4919"}; !slices.Equal(malware, want) {
		t.Errorf("malware is %v, want %v", malware, want)
	}

	fixes := 0
	for _, m := range slices.Concat(goProbes, probes) {
		seen := map[*vulndb.Record]bool{}
		for _, match := range s.Affecting(m.Path, m.Version) {
			vulnerability := s.Lookup(match.ID)[0]
			if seen[vulnerability] || match.Unreadable {
				t.Errorf("%s: %s is a duplicate or unreadable", m, match.ID)
			}
			if seen[vulnerability] = true; match.Fixed == "" {
				continue
			}
			fixes++
			if module.Check(m.Path, match.Fixed) != nil || module.CanonicalVersion(match.Fixed) != match.Fixed || semver.Compare(match.Fixed, m.Version) <= 0 {
				t.Errorf("%s: %s recommends %s", m, match.ID, match.Fixed)
			}
		}
	}
	if t.Logf("checked %d recommendations", fixes); fixes == 0 {
		t.Error("no match has a fix")
	}

	// GHSA-g5gj-9ggf-9vmq names only the package cmd/octorpki.
	if got := s.Affecting("github.com/cloudflare/cfrpki", "v1.3.0"); !slices.ContainsFunc(got, func(m vulndb.Match) bool { return m.HasID("GHSA-g5gj-9ggf-9vmq") }) {
		t.Errorf("got %v", got)
	}
}

// readRecords fails if a record in dir is rejected. It also returns the first version of each range
// in each form that its module can have.
func readRecords(t *testing.T, dir string) (d *vulndb.Database, probes []module.Version) {
	t.Helper()
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	b, seen := vulndb.NewBuilder(nil, time.Now()), map[module.Version]bool{}
	for _, f := range files {
		data, err := os.ReadFile(filepath.Join(dir, f.Name()))
		if err == nil {
			err = b.Add(data, time.Now())
		}
		var record struct {
			Affected []struct {
				Package struct{ Name string }
				Ranges  []struct{ Events []struct{ Introduced string } }
			}
		}
		if err == nil {
			err = json.Unmarshal(data, &record)
		}
		if err != nil {
			t.Fatalf("%s: %v", f.Name(), err)
		}
		for _, a := range record.Affected {
			_, major, _ := module.SplitPathVersion(a.Package.Name)
			versions := []string{"v0.0.0", strings.TrimLeft(major, "./") + ".0.0"}
			for _, r := range a.Ranges {
				for _, e := range r.Events {
					v := semver.Canonical("v" + e.Introduced)
					versions = append(versions, v, v+"+incompatible")
				}
			}
			for _, v := range versions {
				if m := (module.Version{Path: a.Package.Name, Version: v}); !seen[m] && module.Check(m.Path, v) == nil {
					seen[m], probes = true, append(probes, m)
				}
			}
		}
	}
	if d, err = b.Database(vulndb.Source{Name: dir, Modified: time.Now()}); err != nil {
		t.Fatal(err)
	}
	return d, probes
}
