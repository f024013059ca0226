package content

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

func TestAcceptKeepsAVersionToOneContent(t *testing.T) {
	t.Parallel()
	const same, other = "h1:same", "h1:other"
	recorded := func(hashes ...string) Record { return Record{Hashes: hashes, Hash: same} }
	for name, tt := range map[string]struct {
		evidence          Evidence
		fetched, imported Verdict
	}{
		"new version":                     {Evidence{}, Accepted, Accepted},
		"same copy":                       {Evidence{Copies: []string{same}}, Accepted, Accepted},
		"one other copy":                  {Evidence{Copies: []string{same, other}}, ConflictsWithCopy, ConflictsWithCopy},
		"other copy without a record yet": {Evidence{Copies: []string{other}, Unreachable: true}, ConflictsWithCopy, ConflictsWithCopy},
		"concurrent write":                {Evidence{Concurrent: true}, Accepted, WriteInProgress},
		"node down":                       {Evidence{Unreachable: true}, Accepted, CopiesUnknown},
		"node down, same copy":            {Evidence{Unreachable: true, Copies: []string{same}}, Accepted, Accepted},
		"node down, other record":         {Evidence{Unreachable: true, Record: recorded(other)}, ConflictsWithRecord, CopiesUnknown},
		"other sibling":                   {Evidence{Sibling: SiblingDiffers, Record: recorded(same)}, ConflictsWithSibling, ConflictsWithSibling},
		"unreadable sibling":              {Evidence{Sibling: SiblingUnreadable}, Accepted, SiblingUnknown},
		"same record":                     {Evidence{Record: recorded(same)}, Accepted, Accepted},
		"other record":                    {Evidence{Record: recorded(other), Sibling: SiblingAgrees}, ConflictsWithRecord, ConflictsWithRecord},
		"unreadable record":               {Evidence{Record: Record{Unknown: true}}, RecordUnknown, RecordUnknown},
		"zip after a conflict":            {Evidence{Kind: target.Zip, Record: recorded(other, same), Sibling: SiblingAgrees}, ConflictsWithRecord, Accepted},
		".mod after a conflict":           {Evidence{Kind: target.Mod, Record: recorded(other, same)}, ConflictsWithRecord, Accepted},
		".mod of the zip that won":        {Evidence{Kind: target.Mod, Record: recorded(other, same), Sibling: SiblingAgrees}, Accepted, Accepted},
		"third content":                   {Evidence{Record: recorded(other, "h1:second")}, ConflictsWithRecord, ConflictsWithRecord},
	} {
		trusted := Accepted
		if tt.evidence.Sibling == SiblingDiffers {
			trusted = ConflictsWithSibling
		}
		for origin, want := range map[Origin]Verdict{Fetched: tt.fetched, Imported: tt.imported, Archived: trusted, Forwarded: trusted} {
			e := tt.evidence
			e.Origin, e.Hash = origin, same
			if got := Accept(e); got != want {
				t.Errorf("%s, origin %d: got verdict %d, want %d", name, origin, got, want)
			}
		}
	}
}

func TestKeyEncodingIsStable(t *testing.T) {
	t.Parallel()
	m := module.Version{Path: "example.com/m", Version: "v1.0.0"}
	for text, key := range map[string]Key{
		"v1.0.0":           {m, target.Zip, 0},
		"v1.0.0/go.mod":    {m, target.Mod, 0},
		"v1.0.0/7":         {m, target.Zip, 7},
		"v1.0.0/go.mod/70": {m, target.Mod, 70},
	} {
		if got := DecodeKey(m.Path, text); got != key || key.EncodeVersion() != text || key.Check() != nil {
			t.Errorf("%s: decoded %#v, encoded %s, check %v", text, got, key.EncodeVersion(), key.Check())
		}
	}
	for _, text := range []string{"v1.0", "v2.0.0", "v1.0.0/", "v1.0.0/0", "v1.0.0/07", "v1.0.0/7/go.mod"} {
		if DecodeKey(m.Path, text).Check() == nil {
			t.Errorf("%s is valid", text)
		}
	}
}

func FuzzDecodeKeyLosesNothing(f *testing.F) {
	f.Add("v1.0.0/go.mod/7")
	f.Add("/+7")
	f.Fuzz(func(t *testing.T, text string) {
		if got := DecodeKey("example.com/m", text).EncodeVersion(); got != text {
			t.Errorf("%q became %q", text, got)
		}
	})
}

func TestArchivedFileOfAPurgedVersionMustMatchItsRecord(t *testing.T) {
	t.Parallel()
	for recorded, want := range map[string]Verdict{"": Accepted, "a": Accepted, "b a": Accepted, "b": ConflictsWithRecord} {
		e := Evidence{Origin: Archived, WasPurged: true, Hash: "a", Record: Record{Hashes: strings.Fields(recorded), Hash: "a"}}
		if got := Accept(e); got != want {
			t.Errorf("with the record %q: got verdict %d, want %d", recorded, got, want)
		}
	}
}

// allEvidence returns every combination of findings about a file with the hash "a". The hash to compare with the record is "r".
func allEvidence() []Evidence {
	all := []Evidence{{Hash: "a", Record: Record{Hash: "r"}}}
	all = vary(all, func(e *Evidence, v target.Kind) { e.Kind = v }, target.Mod, target.Zip)
	all = vary(all, func(e *Evidence, v Origin) { e.Origin = v }, Fetched, Imported, Archived, Forwarded)
	all = vary(all, func(e *Evidence, v Sibling) { e.Sibling = v }, SiblingAbsent, SiblingAgrees, SiblingDiffers, SiblingUnreadable)
	all = vary(all, func(e *Evidence, v string) { e.Copies = strings.Fields(v) }, "", "a", "a a", "b", "a b", "b a")
	all = vary(all, func(e *Evidence, v string) { e.Record.Hashes = strings.Fields(v) }, "", "r", "a", "r b", "b r", "a b", "a b r")
	all = vary(all, func(e *Evidence, v bool) { e.Record.Unknown = v }, false, true)
	all = vary(all, func(e *Evidence, v bool) { e.Concurrent = v }, false, true)
	all = vary(all, func(e *Evidence, v bool) { e.Unreachable = v }, false, true)
	return vary(all, func(e *Evidence, v bool) { e.WasPurged = v }, false, true)
}

func vary[T any](cases []Evidence, set func(*Evidence, T), values ...T) (varied []Evidence) {
	for _, e := range cases {
		for _, v := range values {
			set(&e, v)
			varied = append(varied, e)
		}
	}
	return varied
}

// objections returns the reasons to refuse a file of allEvidence.
func objections(e Evidence) map[Verdict]bool {
	fetched, imported := e.Origin == Fetched, e.Origin == Imported
	firstImport := imported && len(e.Copies) == 0
	recorded := slices.Contains(e.Record.Hashes, "r")
	mayBeReplaced := e.Origin == Archived && e.WasPurged && !recorded
	needsRecord := fetched || firstImport || mayBeReplaced
	followsZip := e.Kind == target.Mod && e.Sibling == SiblingAgrees
	mayHaveLost := fetched && len(e.Record.Hashes) > 1 && !followsZip
	changed := len(e.Record.Hashes) > 0 && !recorded
	all := map[Verdict]bool{
		ConflictsWithCopy:    (fetched || imported) && slices.Contains(e.Copies, "b"),
		ConflictsWithSibling: (!imported || firstImport) && e.Sibling == SiblingDiffers,
		ConflictsWithRecord:  needsRecord && !e.Record.Unknown && (changed || mayHaveLost),
		WriteInProgress:      imported && e.Concurrent,
		CopiesUnknown:        firstImport && e.Unreachable,
		SiblingUnknown:       firstImport && e.Sibling == SiblingUnreadable,
		RecordUnknown:        needsRecord && e.Record.Unknown,
	}
	maps.DeleteFunc(all, func(_ Verdict, applies bool) bool { return !applies })
	return all
}

func TestFileIsAcceptedExactlyIfNoEvidenceSpeaksAgainstIt(t *testing.T) {
	t.Parallel()
	for _, e := range allEvidence() {
		allowed := objections(e)
		allowed[Accepted] = len(allowed) == 0
		if got := Accept(e); !allowed[got] {
			t.Fatalf("%+v: got verdict %d, want one of %v", e, got, allowed)
		}
	}
}
