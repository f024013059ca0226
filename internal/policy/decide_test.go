package policy

import (
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
)

var now = time.Date(2030, 1, 15, 12, 0, 0, 0, time.UTC)

func days(n int) time.Time { return now.Add(time.Duration(n) * day) }

func toolchain(release string) string { return "v0.0.1-" + release + ".linux-amd64" }

func TestVersionRanges(t *testing.T) {
	t.Parallel()
	const pseudo = "v0.0.0-20200101000000-abcdefabcdef"
	for _, tt := range []struct{ versions, in, out string }{
		{"<v1.4.0", "v1.3.9 v1.4.0-rc.1 " + pseudo, "v1.4.0 v1.10.0 v2.0.0+incompatible"},
		{"<=v1.4.0", "v1.4.0", "v1.4.1-0.20200101000000-abcdefabcdef v1.4.1"},
		{`">v1.4"`, "v1.5.0-rc.1 v1.5.0", "v1.4.9"},
		{"1.20", "v1.20.0-rc.1 v1.20.7", "v1.2.0 v1.21.0-rc.1"},
		{"v1.x", "v1.0.0 v1.9.0", "v0.9.0 v2.0.0+incompatible"},
		{"v2.0.0", "v2.0.0+incompatible", "v2.0.1+incompatible"},
		{"v2.0.0+incompatible", "v2.0.0+incompatible", "v2.0.0-rc.1+incompatible"},
		{pseudo, pseudo, "v0.0.0 v0.0.0-20200101000001-abcdefabcdef"},
		{`">= 1.2.0, < 1.4.0, != 1.3.0"`, "v1.2.0 v1.3.1", "v1.1.9 v1.3.0 v1.4.0"},
		{"v1.2.0 - v1.4.0", "v1.2.0 v1.4.0", "v1.1.0 v1.4.1"},
		{"v1.2.0, v1.4.0", "v1.2.0 v1.4.0", "v1.3.0"},
		{`["<v1.0.0", v1.2.0 || v1.4]`, "v0.1.0 v1.2.0 v1.4.2", "v1.0.0 v1.3.0"},
		{"[v1.x, v1.2.0]", "v1.0.0 v1.2.0 v1.9.0", "v0.9.0"},
		{`"*"`, "v1.0.0 " + pseudo, ""},
		{"<go1.24", "go1.23.9 go1.21rc2", "go1.24rc1 go1.24.0"},
		{`">=go1.24rc2 <go1.24.3"`, "go1.24rc2 go1.24.0", "go1.24rc1 go1.24.3 go1.24.10"},
	} {
		path, version := "a.com/m", func(v string) string { return v }
		if strings.Contains(tt.versions, "go") {
			path, version = toolchainModule, toolchain
		}
		m := mustParse(t, "rules:\n- modules: "+path+"\n  deny: X\n  versions: "+tt.versions).For(path)
		for v := range strings.FieldsSeq(tt.in + " " + tt.out) {
			if got := m.Decide(version(v), Facts{}).Denied; got != slices.Contains(strings.Fields(tt.in), v) {
				t.Errorf("%s: %s: denied = %t", tt.versions, v, got)
			}
		}
	}
}

func TestDecisions(t *testing.T) {
	t.Parallel()
	const (
		week    = `modules: "*", min-age: 7d`
		vulns   = `modules: "*", vulnerable: deny`
		denyAll = `modules: "*", deny: X`
	)
	except := func(keys string) string { return "exceptions: [{modules: a.com/m, reason: R, " + keys + "}]" }
	aged := func(n int) Facts { return Facts{Age: Age{Since: days(-n)}} }
	record := func(r vulndb.Record, fixed string) Facts {
		r.ID, r.Aliases = "GO-1", []string{"CVE-1"}
		return Facts{Vulns: []vulndb.Match{{Record: &r, Fixed: fixed}}}
	}
	published := func(ages ...int) (f Facts) {
		for _, n := range ages {
			f.Vulns = append(f.Vulns, record(vulndb.Record{Reviewed: true, Published: days(-n), FirstSeen: now}, "v1.1.0").Vulns...)
		}
		return f
	}
	old := record(vulndb.Record{Reviewed: true, Published: days(-900), FirstSeen: now}, "v1.1.0")
	malware := record(vulndb.Record{Malware: true, Published: now}, "")
	two := Facts{Vulns: append(slices.Clone(old.Vulns), vulndb.Match{Record: &vulndb.Record{ID: "GO-2", Reviewed: true, Published: days(-8)}, Fixed: "v1.10.0"})}
	denied := func(k Kind, line int) Decision { return Decision{Denied: true, Kind: k, Line: line} }
	vulnerable := Decision{Denied: true, Kind: Vulnerable, Line: 2, Fixed: "v1.1.0"}
	grace := Decision{Kind: Vulnerable, Line: 2, Fixed: "v1.1.0", Starts: days(5), Recheck: days(5)}
	midnight := now.Add(12 * time.Hour)
	for _, tt := range []struct {
		name, file, path string
		facts            Facts
		want             Decision
	}{
		{"bound names the fix", file(`modules: a.com, versions: <v1.4.0, deny: X`), "", Facts{}, Decision{Denied: true, Kind: Deny, Line: 2, Fixed: "v1.4.0"}},
		{"denied bound is no fix", file(`modules: a.com, versions: <v1.4.0, deny: X`, denyAll), "", Facts{}, denied(Deny, 2)},
		{"allow-list", file(`modules: a.com, allow: true`, denyAll), "", Facts{}, Decision{}},
		{"allow keeps min-age", file(`modules: a.com, allow: true`, week), "", Facts{}, denied(MinAge, 3)},
		{"denial matches aliases", file(`modules: a.com/m, deny: X`), "a.com/M.git/v2", Facts{}, denied(Deny, 2)},
		{"allow does not match aliases", file(`modules: a.com/m, allow: true`, denyAll), "a.com/M", Facts{}, denied(Deny, 3)},
		{"exclusion matches aliases", file(`modules: "*,!a.com/m", allow: true`, denyAll), "a.com/M.git", Facts{}, denied(Deny, 3)},
		{"young", file(week), "", aged(6), Decision{Denied: true, Kind: MinAge, Line: 2, Until: days(1), Recheck: days(1)}},
		{"old enough", file(week), "", aged(7), Decision{}},
		{"min-age 0", file(`modules: a.com, min-age: 0`, week), "", Facts{}, Decision{}},
		{"fix", file(week), "", Facts{Fix: true, MinAge: day}, Decision{}},
		{"private", file(week), "", Facts{Private: true, MinAge: day}, Decision{}},
		{"private and named", file(`modules: a.com, min-age: 1d`), "", Facts{Private: true}, denied(MinAge, 2)},
		{"private and named beside a catch-all", file(`modules: "a.com,*", min-age: 1d`), "", Facts{Private: true}, denied(MinAge, 2)},
		{"private and denied", file(denyAll), "", Facts{Private: true}, denied(Deny, 2)},
		{"toolchain", file(denyAll, week, vulns), toolchainModule, Facts{Vulns: old.Vulns, MinAge: day}, Decision{}},
		{"toolchain named", file(`modules: golang.org/toolchain, versions: <go1.24.2, deny: X`), toolchainModule, Facts{}, Decision{Denied: true, Kind: Deny, Line: 2, Fixed: "go1.24.2"}},
		{"module range skips the toolchain", file(`modules: golang.org, versions: <v2, deny: X`), toolchainModule, Facts{}, Decision{}},
		{"vulnerability database", file(denyAll, week), vulnDBModule, Facts{}, Decision{}},
		{"URL without rules", "rules: []", "", Facts{MinAge: day}, denied(MinAge, 0)},
		{"old enough for the URL", "rules: []", "", Facts{MinAge: day, Age: Age{Since: days(-1)}}, Decision{}},
		{"URL tightens a named private module", file(`modules: a.com, min-age: 1d`), "", Facts{Private: true, MinAge: 3 * day, Age: Age{Since: days(-2)}}, Decision{Denied: true, Kind: MinAge, Until: days(1), Recheck: days(1)}},
		{"URL tightens", file(`modules: a.com, min-age: 0`), "", Facts{MinAge: day}, denied(MinAge, 0)},
		{"URL does not loosen", file(week), "", Facts{MinAge: day, Age: Age{Since: days(-2)}}, Decision{Denied: true, Kind: MinAge, Line: 2, Until: days(5), Recheck: days(5)}},
		{"dry run", file(denyAll + ", dry-run: true"), "", Facts{}, Decision{DryRun: true, Kind: Deny, Line: 2}},
		{"dry run does not mask", file(week+", dry-run: true", week), "", Facts{}, denied(MinAge, 3)},
		{"dry-run allow does not mask", file(`modules: a.com, allow: true, dry-run: true`, denyAll), "", Facts{}, denied(Deny, 3)},
		{"old record in a new cluster", file(vulns), "", old, vulnerable},
		{"old undated record in a new cluster", file(vulns), "", record(vulndb.Record{Reviewed: true, Modified: days(-90), FirstSeen: now}, "v1.1.0"), vulnerable},
		{"edit does not restart grace", file(vulns), "", record(vulndb.Record{Reviewed: true, Modified: now, FirstSeen: days(-8)}, "v1.1.0"), vulnerable},
		{"grace", file(vulns), "", record(vulndb.Record{Reviewed: true, Published: days(-2), FirstSeen: now}, "v1.1.0"), grace},
		{"grace from first sight", file(vulns), "", record(vulndb.Record{Reviewed: true, FirstSeen: days(-2)}, "v1.1.0"), grace},
		{"grace keeps min-age", file(vulns, week), "", published(2), Decision{Denied: true, Kind: MinAge, Line: 3, Recheck: days(5)}},
		{"grace keeps another record's denial", file(vulns), "", published(8, 2), Decision{Denied: true, Kind: Vulnerable, Line: 2, Fixed: "v1.1.0", Recheck: days(5)}},
		{"shortest grace", file(vulns), "", published(1, 2, 0), grace},
		{"no grace", file(vulns + ", grace: 0"), "", record(vulndb.Record{Reviewed: true, Published: days(1)}, "v1.1.0"), vulnerable},
		{"unreviewed", file(vulns), "", record(vulndb.Record{}, "v1.1.0"), Decision{}},
		{"uncertain", file(vulns), "", Facts{Vulns: []vulndb.Match{{Record: old.Vulns[0].Record, Fixed: "v1.1.0", Uncertain: true}}}, Decision{}},
		{"no fix", file(vulns), "", record(vulndb.Record{Reviewed: true}, ""), Decision{}},
		{"highest fix", file(vulns), "", two, Decision{Denied: true, Kind: Vulnerable, Line: 2, Fixed: "v1.10.0"}},
		{"vulnerable: allow", file(`modules: a.com, vulnerable: allow`, vulns), "", old, Decision{}},
		{"malware", file(vulns), "", malware, denied(Malware, 2)},
		{"exception", file(denyAll) + except("expires: 2030-01-15"), "", Facts{}, Decision{Kind: Deny, Line: 2, Exception: "R", Expires: midnight, Recheck: midnight}},
		{"expired exception", file(denyAll) + except("expires: 2030-01-15T12:00:00Z"), "", Facts{}, Decision{Denied: true, Kind: Deny, Line: 2, Expires: now}},
		{"exception for another version", file(denyAll) + except("versions: v1.0.1, expires: 2030-01-15"), "", Facts{}, denied(Deny, 2)},
		{"exception keeps malware", file(vulns) + except("expires: 2030-01-15"), "", malware, denied(Malware, 2)},
		{"exception for listed malware", file(vulns) + except("advisories: cve-1, expires: 2030-01-15"), "", malware, Decision{Kind: Malware, Line: 2, Exception: "R", Expires: midnight, Recheck: midnight}},
		{"exception for one of two records", file(vulns) + except("advisories: GO-1, expires: 2030-01-15"), "", two, Decision{Denied: true, Kind: Vulnerable, Line: 2, Fixed: "v1.10.0", Recheck: midnight}},
		{"exception does not match aliases", file(denyAll) + except("expires: 2030-01-15"), "a.com/M", Facts{}, denied(Deny, 2)},
		{"exception for any vulnerability", file(vulns) + except("expires: 2030-01-15"), "", old, Decision{Kind: Vulnerable, Line: 2, Fixed: "v1.1.0", Exception: "R", Expires: midnight, Recheck: midnight}},
		{"exception for the second of two records", file(vulns) + except("advisories: GO-2, expires: 2030-01-15"), "", two, Decision{Denied: true, Kind: Vulnerable, Line: 2, Fixed: "v1.10.0", Recheck: midnight}},
		{"exception for malware keeps deny", file(vulns, denyAll) + except("advisories: GO-1, expires: 2030-01-15"), "", malware, Decision{Denied: true, Kind: Deny, Line: 3, Recheck: midnight}},
		{"exception keeps the URL's age", file(denyAll, week) + except("expires: 2030-01-15"), "", Facts{MinAge: day}, Decision{Denied: true, Kind: MinAge, Recheck: midnight}},
		{"exception for a record keeps deny", file(denyAll) + except("advisories: GO-1, expires: 2030-01-15"), "", old, denied(Deny, 2)},
	} {
		m := module.Version{Path: tt.path, Version: "v1.0.0"}
		switch tt.path {
		case "":
			m.Path = "a.com/m"
		case toolchainModule:
			m.Version = toolchain("go1.24.1")
		}
		tt.facts.Now = now
		d := mustParse(t, tt.file).For(m.Path).Decide(m.Version, tt.facts)
		checkMessage(t, d.Message(m))
		got := Decision{
			Denied: d.Denied, DryRun: d.DryRun, Kind: d.Kind, Line: d.Line, Fixed: d.Fixed, Exception: d.Exception,
			Until: d.Until, Starts: d.Starts, Expires: d.Expires, Recheck: d.Recheck,
		}
		if got != tt.want {
			t.Errorf("%s:\n got %+v\nwant %+v", tt.name, got, tt.want)
		}
	}
}

func TestAgeIsNeededOnlyIfItCanDecide(t *testing.T) {
	t.Parallel()
	r := mustParse(t, file(`modules: denied.com, deny: X`, `modules: dry.com, min-age: 1d, dry-run: true`, `modules: "*,!dry.com", min-age: 7d`))
	for path, want := range map[string]bool{"denied.com": false, toolchainModule: false, "dry.com": true, "a.com": true} {
		if got := r.For(path).NeedsAge("v1.0.0", Facts{Now: now}); got != want {
			t.Errorf("%s: NeedsAge = %v, want %v", path, got, want)
		}
	}
}

// checkMessage checks that the go command would show a message in full.
func checkMessage(t *testing.T, text string) {
	t.Helper()
	hidden := func(r rune) bool { return r != '\n' && !unicode.IsGraphic(r) }
	if len(text) > maxMessage || strings.Count(text, "\n") > 4 || !utf8.ValidString(text) || strings.ContainsFunc(text, hidden) {
		t.Errorf("the go command would cut or drop this message of %d bytes: %q", len(text), text)
	}
}

func TestMessageKeepsTheWayForward(t *testing.T) {
	t.Parallel()
	reason := `"%s \e[31m\n\u202e` + strings.Repeat("é ", 900) + `"`
	for _, path := range []string{"a.com/m", "a.com/" + strings.Repeat("m", 180), "a.com/" + strings.Repeat("m", 480)} {
		m := module.Version{Path: path, Version: "v1.0.0"}
		r := mustParse(t, file("modules: "+path+", versions: <v1.4.0, deny: "+reason, "modules: "+path+", min-age: 7d")+
			"exceptions: [{modules: a.com, reason: R, expires: 2020-01-01}]").For(path)
		text := r.Decide(m.Version, Facts{Now: now}).Message(m)
		checkMessage(t, text)
		if !strings.Contains(text, "%s") || !strings.HasSuffix(text, `@>=v1.4.0"`) || len(path) < 200 && !strings.Contains(text, `go get "`+path) {
			t.Errorf("the reason or the command is missing: %s", text)
		}
		// The time of the evidence is shown only if the version may be older than that.
		for notBefore, gap := range map[time.Time]bool{{}: true, days(-30): true, days(-2): false} {
			text := r.Decide("v1.4.0", Facts{Now: now, Age: Age{Since: days(-1), Basis: AgeFromTree, NotBefore: notBefore}}).Message(m)
			checkMessage(t, text)
			if !strings.Contains(text, formatTime(days(6))) || strings.Contains(text, formatTime(days(-1))) != gap {
				t.Errorf("not before %s: %s", notBefore, text)
			}
		}
	}
}

func TestDenialRecommendsAVersionThatNoRecordDenies(t *testing.T) {
	t.Parallel()
	var records []vulndbtest.Record
	for _, path := range []string{"a.com/m", "a.com/bad", "stdlib"} {
		id := "GO-" + strings.ReplaceAll(path, "/", "-")
		records = append(records,
			vulndbtest.Record{ID: id + "1", Module: path, Fixed: "1.2.0"},
			vulndbtest.Record{ID: id + "2", Module: path, Introduced: "1.1.0", Fixed: "1.3.0"},
			vulndbtest.Record{ID: id + "3", Module: path, Introduced: "1.3.0", Fixed: "1.10.0"},
			vulndbtest.Record{ID: id + "4", Module: path, Fixed: "1.11.0", Unreviewed: true},
			vulndbtest.Record{ID: id + "5", Module: path})
	}
	db := vulndbtest.Snapshot(t, days(-100), append(records, vulndbtest.Record{ID: "MAL-1", Module: "a.com/bad", Introduced: "1.10.0"})...)
	rules := mustParse(t, `rules: [{modules: [a.com, golang.org/toolchain], vulnerable: deny}]`)
	for m, want := range map[module.Version]string{
		{Path: "a.com/m", Version: "v1.0.0"}:                   "v1.10.0",
		{Path: "a.com/bad", Version: "v1.0.0"}:                 "",
		{Path: toolchainModule, Version: toolchain("go1.0.1")}: "go1.10.0",
	} {
		d := rules.For(m.Path).Decide(m.Version, Facts{Now: now, Database: db, Vulns: db.Affecting(m.Path, m.Version)})
		if !d.Denied || d.Fixed != want {
			t.Errorf("%s: got %+v, want an upgrade to %q", m, d, want)
		}
	}
}

func TestDryRunDoesNotChangeWhatEnforcedRulesNeed(t *testing.T) {
	t.Parallel()
	r := mustParse(t, file(`modules: a.com, deny: X, dry-run: true`, `modules: "*", vulnerable: deny, min-age: 9d, licenses: MIT, dry-run: true`, `modules: "*", min-age: 7d`))
	m := r.For("a.com")
	if age, vulns := m.NeedsAge("v1.0.0", Facts{Now: now}), m.NeedsVulns("v1.0.0"); !age || vulns {
		t.Errorf("NeedsAge = %v, NeedsVulns = %v", age, vulns)
	}
	if needed, enforced := m.NeedsLicenses("v1.0.0", Facts{Now: now}); !needed || enforced {
		t.Errorf("NeedsLicenses = %v, %v", needed, enforced)
	}
	if all, enforced := r.LongestAges(); all != 9*day || enforced != 7*day {
		t.Errorf("LongestAges = %v, %v", all, enforced)
	}
}

func TestDecisionTellsMissingFactsFromAViolation(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		Decision

		undated, licensesUnknown bool
	}{
		{Decision{Denied: true, Kind: Deny}, false, false},
		{Decision{Denied: true, Kind: MinAge}, true, false},
		{Decision{DryRun: true, Kind: MinAge}, true, false},
		{Decision{Kind: MinAge, Exception: "R"}, false, false},
		{Decision{Denied: true, Kind: MinAge, age: Age{Since: now}}, false, false},
		{Decision{Denied: true, Kind: License, Licenses: licensescan.Pending}, false, true},
		{Decision{Denied: true, Kind: License, Licenses: licensescan.None}, false, false},
	} {
		sent := AreLicensesUnknown(tt.Proto(module.Version{}))
		if tt.Undated() != tt.undated || tt.LicensesUnknown() != tt.licensesUnknown || sent != tt.licensesUnknown {
			t.Errorf("%+v: got %v and %v (%v in a response)", tt, tt.Undated(), tt.LicensesUnknown(), sent)
		}
	}
}

func TestZeroTimeNeverReplacesADeadline(t *testing.T) {
	t.Parallel()
	for _, other := range []time.Time{{}, days(1)} {
		if a, b := Earliest(now, other), Earliest(other, now); !a.Equal(now) || !b.Equal(now) {
			t.Errorf("with %v: got %v and %v", other, a, b)
		}
	}
}
