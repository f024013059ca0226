package vulndb_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
)

const mod = "example.com/m"

var (
	day1   = time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)
	day2   = day1.AddDate(0, 0, 1)
	record = vulndbtest.Record{ID: "GO-1", Module: mod, Fixed: "v1.2.0", Aliases: []string{"CVE-1"}, Packages: []string{mod + "/p"}}
)

// document returns a record about mod with more fields in its "affected" element.
func document(fields string) string {
	return `{"id":"MAL-1","affected":[{"package":{"name":"left-pad","ecosystem":"npm"},"versions":["x"]},
		{"package":{"name":"` + mod + `","ecosystem":"Go"}` + fields + `}]}`
}

func events(kind, list string) string {
	return `,"ranges":[{"type":"` + kind + `","events":[` + list + `]}]`
}

func lastKnown(bound string) string {
	return `,"database_specific":{"last_known_affected_version_range":"` + bound + `"}`
}

func build(data []byte) (*vulndb.Snapshot, error) {
	b := vulndb.NewBuilder(nil, day1)
	if err := b.Add(data, day1); err != nil {
		return nil, err
	}
	d, err := b.Database(vulndb.Source{Name: "test", Modified: day1})
	if err != nil {
		return nil, err
	}
	return vulndb.Supersede(vulndb.Meta{}, day1, []*vulndb.Database{d})
}

var rangeTests = []struct {
	name, fields string
	affected     map[string]string // version to fix
	safe         string
}{
	{"no ranges", "", map[string]string{"v0.0.0-20200101000000-abcdefabcdef": ""}, "latest"},
	{
		"unordered events", events("SEMVER", `{"fixed":"1.5.0"},{"introduced":"1.4.0"},{"fixed":"1.2.0"},{"introduced":"0"}`),
		map[string]string{"v0.0.0-20200101000000-abcdefabcdef": "v1.2.0", "v1.2.0-rc.1": "v1.2.0", "v1.4.0": "v1.5.0"},
		"v1.2.0 v1.3.9 v1.5.0",
	},
	{
		"last_affected", events("SEMVER", `{"last_affected":"1.2.9"},{"introduced":"1.0.0"}`),
		map[string]string{"v1.2.9": ""},
		"v0.9.0 v1.2.10-0.20200101000000-abcdefabcdef v1.2.10",
	},
	{"versions", `,"versions":["1.0.0","v1.1.0-rc.1","main"]`, map[string]string{"v1.0.0": "", "v1.1.0-rc.1": ""}, "v1.0.1 v1.1.0-rc.2 v1.1.0"},
	{
		"versions and range", `,"versions":["1.0.0","1.9.0"]` + events("ECOSYSTEM", `{"introduced":"0"},{"fixed":"v1.1.0"}`),
		map[string]string{"v1.0.0": "v1.1.0", "v1.9.0": ""},
		"v1.1.0 v1.9.1",
	},
	{"git range and versions", `,"versions":["1.0.0"]` + events("GIT", `{"introduced":"abc"}`), map[string]string{"v1.0.0": ""}, "v1.0.1"},
	{
		"incompatible", events("SEMVER", `{"introduced":"2.0.0"},{"fixed":"2.1.0+incompatible"}`),
		map[string]string{"v2.0.0+incompatible": "v2.1.0+incompatible"},
		"v2.1.0+incompatible",
	},
	{
		"fix affected by another range", `,"ranges":[{"type":"SEMVER","events":[{"introduced":"0"},{"fixed":"1.5.0"}]},
			{"type":"SEMVER","events":[{"introduced":"1.4.0"},{"fixed":"1.6.0"}]}]`,
		map[string]string{"v1.0.0": "v1.6.0"},
		"v1.6.0",
	},
	{
		"leading zeros", events("ECOSYSTEM", `{"introduced":"18.09.0"},{"fixed":"19.03.11"}`),
		map[string]string{"v18.9.0+incompatible": "", "v19.3.10+incompatible": ""},
		"v18.8.9+incompatible v19.3.11+incompatible",
	},
	{
		"prerelease of another notation", events("ECOSYSTEM", `{"introduced":"1.5.0rc1"},{"fixed":"1.6.0b1"}`),
		map[string]string{"v1.5.0-rc.1": "", "v1.6.0-beta.1": ""},
		"v1.4.9 v1.6.0",
	},
	{
		"four numbers", events("ECOSYSTEM", `{"introduced":"0"},{"fixed":"0.9.1.3"},{"introduced":"0.9.1.7"},{"fixed":"1.0.0"}`),
		map[string]string{"v0.9.1": "v1.0.0", "v0.9.5": "v1.0.0"},
		"v1.0.0",
	},
	{"series", events("ECOSYSTEM", `{"introduced":"1.2.x"},{"last_affected":"1.3.x"}`), map[string]string{"v1.2.0": "", "v1.3.9": ""}, "v1.1.9 v1.4.0"},
	{"unreadable end", events("SEMVER", `{"introduced":"1.0.0"},{"fixed":"soon"}`), map[string]string{"v1.9.0": ""}, "v0.9.0"},
	{"unreadable start", events("SEMVER", `{"introduced":"main"},{"fixed":"1.1.0"}`), map[string]string{"v0.1.0": "v1.1.0"}, "v1.1.0"},
	{"below the last known version", events("ECOSYSTEM", `{"introduced":"0"}`) + lastKnown("< 0.9.0"), map[string]string{"v0.8.9": ""}, "v0.9.0"},
	{"up to the last known version", events("SEMVER", `{"introduced":"0"}`) + lastKnown("<= 0.9.0"), map[string]string{"v0.9.0": ""}, "v0.9.1"},
	{"unreadable last known version", events("SEMVER", `{"introduced":"0"}`) + lastKnown("< main"), map[string]string{"v1.0.0": ""}, ""},
	{
		"fix after the last known version", events("SEMVER", `{"introduced":"0"},{"fixed":"1.1.0"}`) + lastKnown("<= 0.9.0"),
		map[string]string{"v1.0.0": "v1.1.0"},
		"v1.1.0",
	},
	{"unreadable versions", `,"versions":["main"]`, map[string]string{"v1.0.0": ""}, ""},
}

func TestRangesSelectVersionsAndFixes(t *testing.T) {
	t.Parallel()
	for _, tt := range rangeTests {
		t.Run(tt.name, func(t *testing.T) {
			s, err := build([]byte(document(tt.fields)))
			if err != nil {
				t.Fatal(err)
			}
			for version, fix := range tt.affected {
				if got := s.Affecting(mod, version); len(got) != 1 || got[0].Fixed != fix || !got[0].Malware {
					t.Errorf("%s: got %+v, want malware fixed in %q", version, got, fix)
				}
			}
			for version := range strings.FieldsSeq(tt.safe) {
				if got := s.Affecting(mod, version); got != nil {
					t.Errorf("%s: got %+v, want no match", version, got)
				}
			}
			if got, _ := s.Modules(nil); !slices.Equal(got, []string{"example.com", mod}) {
				t.Errorf("Modules() = %v", got)
			}
		})
	}
}

func TestMalformedRecordsAreRejected(t *testing.T) {
	t.Parallel()
	valid := document("")
	for _, doc := range []string{
		"", "null", "[]", "{}", `{"id":"A"}`, valid[:40],
		strings.Replace(valid, "MAL-1", "../x", 1),
		strings.Replace(valid, mod, "a b", 1),
		strings.Replace(valid, `{`, `{"details":5,`, 1),
		strings.Replace(valid, `{`, `{"modified":"today",`, 1),
		document(events("semver", `{"introduced":"0"}`)),
		document(events("SEMVER", `{"fixed":"1.0.0"}`)),
		document(events("SEMVER", `{"introduced":"0","fixed":"1.0.0"}`)),
	} {
		if _, err := build([]byte(doc)); err == nil || errors.Is(err, vulndb.ErrOtherEcosystem) || errors.Is(err, vulndb.ErrTooLarge) {
			t.Errorf("%s: got %v, want a malformed record", doc, err)
		}
	}
	if _, err := build([]byte(strings.Replace(valid, `"Go"`, `"PyPI"`, 1))); !errors.Is(err, vulndb.ErrOtherEcosystem) {
		t.Errorf("got %v, want ErrOtherEcosystem", err)
	}
}

func TestWindowsEncodingsAreRead(t *testing.T) {
	t.Parallel()
	utf16 := []byte{0xff, 0xfe}
	for _, c := range record.JSON() {
		utf16 = append(utf16, c, 0)
	}
	for _, data := range [][]byte{utf16, append([]byte("\ufeff"), record.JSON()...)} {
		if s, err := build(data); err != nil || len(s.Affecting(mod, "v1.0.0")) != 1 {
			t.Errorf("% x: no match, error %v", data[:4], err)
		}
	}
}

func TestWithdrawnRecordsAreFoundButAffectNothing(t *testing.T) {
	t.Parallel()
	s := vulndbtest.Snapshot(t, day1, record, vulndbtest.Record{ID: "GO-2", Module: mod, Aliases: []string{"CVE-1"}, Withdrawn: true})
	if got := s.Affecting(mod, "v1.0.0"); len(got) != 1 || got[0].ID != "GO-1" || !slices.Equal(got[0].Packages, record.Packages) {
		t.Errorf("Affecting = %+v", got)
	}
	if len(s.Lookup("cve-1")) != 2 || len(s.Lookup("go-2")) != 2 || s.Lookup("GO") != nil {
		t.Error("Lookup does not match whole IDs and aliases in any case")
	}
}

func TestToolchainsMatchRecordsAboutGo(t *testing.T) {
	t.Parallel()
	s := vulndbtest.Snapshot(t, day1,
		vulndbtest.Record{ID: "GO-1", Module: "stdlib", Introduced: "1.22.0-0", Fixed: "1.22.3"},
		vulndbtest.Record{ID: "GO-2", Module: "toolchain", Fixed: "1.22.0-rc.2"})
	for release, want := range map[string][]string{
		"1.21.0": {"go1.22rc2"}, "1.22rc1": {"go1.22.3", "go1.22rc2"}, "1.22.2": {"go1.22.3"}, "1.22.10": nil,
	} {
		var got []string
		for _, m := range s.Affecting("golang.org/toolchain", "v0.0.1-go"+release+".linux-amd64") {
			got = append(got, m.Fixed)
		}
		if !slices.Equal(got, want) {
			t.Errorf("go%s: fixes %v, want %v", release, got, want)
		}
	}
	if got, _ := s.Modules(nil); !slices.Equal(got, []string{"golang.org/toolchain"}) {
		t.Errorf("Modules() = %v", got)
	}
}

func TestTimesAdvanceOnlyForChangedRecords(t *testing.T) {
	t.Parallel()
	first := vulndbtest.Snapshot(t, day1, record, vulndbtest.Record{ID: "GO-2", Module: mod})
	s := vulndbtest.Next(t, first, day2, day2, record, vulndbtest.Record{ID: "GO-2", Module: mod, Fixed: "1.0.0"}, vulndbtest.Record{ID: "GO-3", Module: mod})
	for id, want := range map[string][2]time.Time{"GO-1": {time.Unix(0, 0), day1}, "GO-2": {time.Unix(0, 0), day2}, "GO-3": {day2, day2}} {
		if r, _ := s.Record(id); !r.FirstSeen.Equal(want[0]) || !r.Modified.Equal(want[1]) {
			t.Errorf("%s: first seen %v, modified %v, want %v", id, r.FirstSeen, r.Modified, want)
		}
	}
}

func TestSnapshotsAreOrderedByDataThenCheck(t *testing.T) {
	t.Parallel()
	first := vulndbtest.Snapshot(t, day1, record)
	rechecked := first.WithChecked(day2.AddDate(1, 0, 0))
	ordered := []*vulndb.Snapshot{nil, first, rechecked, vulndbtest.Snapshot(t, day2, record)}
	for i, a := range ordered {
		for j, b := range ordered {
			if a.Newer(b) != (i > j) {
				t.Errorf("%d.Newer(%d) = %v", i, j, a.Newer(b))
			}
		}
	}
	if s, err := vulndb.Decode(rechecked.Bytes()); err != nil || s.Meta().Digest != first.Meta().Digest || !reflect.DeepEqual(s.Meta(), rechecked.Meta()) {
		t.Errorf("decoded %+v, %v, want %+v", s.Meta(), err, rechecked.Meta())
	}
}

func TestDecodeRejectsDamage(t *testing.T) {
	t.Parallel()
	data := vulndbtest.Snapshot(t, day1, record).Bytes()
	for i := range data {
		flipped := bytes.Clone(data)
		flipped[i] ^= 1
		for _, damaged := range [][]byte{flipped, data[:i]} {
			if _, err := vulndb.Decode(damaged); err == nil {
				t.Fatalf("damage at byte %d was accepted", i)
			}
		}
	}
}

func FuzzRecord(f *testing.F) {
	f.Add(record.JSON(), "v1.0.0")
	for _, tt := range rangeTests {
		f.Add([]byte(document(tt.fields)), "v1.0.0")
	}
	f.Fuzz(func(t *testing.T, data []byte, version string) {
		s, err := build(data)
		if err != nil {
			return
		}
		decoded, err := vulndb.Decode(s.Bytes())
		if err != nil {
			t.Fatal(err)
		}
		if got, want := decoded.Affecting(mod, version), s.Affecting(mod, version); !reflect.DeepEqual(got, want) {
			t.Fatalf("decoded snapshot matches %+v, want %+v", got, want)
		}
	})
}

func FuzzDecode(f *testing.F) {
	data := vulndbtest.Snapshot(f, day1, record).Bytes()
	f.Add(data[:len(data)-crc32.Size])
	f.Fuzz(func(t *testing.T, body []byte) {
		s, err := vulndb.Decode(binary.BigEndian.AppendUint32(bytes.Clone(body), crc32.ChecksumIEEE(body)))
		if err != nil {
			return
		}
		if m := s.WithChecked(day2).Meta(); m.Records == 0 || m.Records != s.Meta().Records || len(m.Sources) == 0 {
			t.Fatalf("accepted %+v", m)
		}
	})
}

func BenchmarkAffectingWithoutMatch(b *testing.B) {
	var records []vulndbtest.Record
	for i := range 10 {
		records = append(records, vulndbtest.Record{ID: fmt.Sprint("GO-", i), Module: mod, Fixed: "1.2.0"})
	}
	s := vulndbtest.Snapshot(b, day1, records...)
	b.ReportAllocs()
	for b.Loop() {
		s.Affecting(mod, "v1.3.0")
	}
}
