package archive

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/archive/internal/objects"
)

// updateCase is one combination of the inputs of Update.
type updateCase struct {
	server                                            string // how it treats conditions
	exists, changes, lenient, unconditional, unquoted bool
}

// updateResult is the outcome of Update.
type updateResult struct {
	writes   string // the condition of each write
	failed   bool
	kind     objects.Kind
	unquoted bool // remembered for the next call
}

func (c updateCase) want() updateResult {
	first, second := "quoted", "unquoted"
	if c.unquoted {
		first, second = second, first
	}
	if !c.exists {
		first = "absent"
	}
	alternating := strings.Repeat(first+" "+second+" ", maxMismatches/2)
	want := updateResult{unquoted: c.unquoted}
	switch {
	case !c.changes:
	case c.unconditional:
		want.writes = "none"
	case c.server == "unsupported":
		want.writes = first + " none"
	case !c.exists, c.server == "conforming", c.server == "only "+first:
		want.writes = first
	case c.server == "only "+second:
		want.writes, want.unquoted = first+" "+second, !c.unquoted
	case c.server == "never matches" && c.lenient:
		want.writes = alternating + "none"
	case c.server == "never matches":
		want.writes, want.failed, want.kind = alternating+first, true, objects.Mismatch
	case c.server == "no versions" && c.lenient:
		want.writes = "none"
	case c.server == "no versions":
		want.failed = true
	}
	return want
}

func TestUpdateUsesTheStrongestConditionThatTheServerAccepts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, server := range []string{"conforming", "only quoted", "only unquoted", "never matches", "unsupported", "no versions"} {
			for bits := range 1 << 5 {
				c := updateCase{server, bits&1 != 0, bits&2 != 0, bits&4 != 0, bits&8 != 0, bits&16 != 0}
				if got, want := c.run(t, &oneObject{}), c.want(); got != want {
					t.Errorf("%+v:\n got %+v\nwant %+v", c, got, want)
				}
			}
		}
	})
}

func TestUpdateRetriesRacesIndefinitelyAndServerErrorsThreeTimes(t *testing.T) {
	t.Parallel()
	const always = 10
	synctest.Test(t, func(t *testing.T) {
		for kind, survives := range map[objects.Kind]int{
			objects.Other: 0, objects.Immutable: 0, objects.Transient: 3, objects.Throttled: 3,
			objects.Mismatch: always, objects.Conflict: always, objects.Absent: always,
		} {
			for faults := range always + 1 {
				for bits := range 1 << 4 {
					c := updateCase{server: "conforming", changes: true, exists: bits&1 != 0, lenient: bits&2 != 0, unconditional: bits&4 != 0}
					s, want := &oneObject{fault: kind, writeFaults: faults}, c.want()
					writes := min(faults, survives) + 1
					if faults > survives {
						want.failed, want.kind = true, kind
					}
					if bits&8 != 0 && kind != objects.Absent { // the reads fail instead
						s.readFaults, s.writeFaults, writes = faults, 0, max(0, writes-faults)
					}
					want.writes = strings.Join(slices.Repeat([]string{want.writes}, writes), " ")
					if got := c.run(t, s); got != want {
						t.Errorf("%+v, %d faults of kind %d:\n got %+v\nwant %+v", c, faults, kind, got, want)
					}
				}
			}
		}
	})
}

func TestUpdateRepeatsAnUnconditionalWriteThatWasOverwritten(t *testing.T) {
	t.Parallel()
	for _, c := range []updateCase{{server: "conforming", changes: true, unconditional: true}, {server: "no versions", exists: true, changes: true, lenient: true}} {
		if got := c.run(t, &oneObject{lostWrites: 1}); got != (updateResult{writes: "none none"}) {
			t.Errorf("got %+v, want two writes", got)
		}
	}
}

func (c updateCase) run(t *testing.T, s *oneObject) updateResult {
	t.Helper()
	if s.server = c.server; c.exists {
		s.content = "old"
	}
	b := &bucket{service: s, lenient: c.lenient}
	b.unconditional.Store(c.unconditional)
	b.unquoted.Store(c.unquoted)
	err := b.Update(t.Context(), "example.com/m/@v/list", func(old []byte) []byte {
		if c.changes {
			return []byte("new")
		}
		return old
	})
	if (s.content == "new") != (c.changes && err == nil) {
		t.Errorf("%+v: the content is %q after the error %v", c, s.content, err)
	}
	return updateResult{strings.Join(s.writes, " "), err != nil, objects.KindOf(err), b.unquoted.Load()}
}

// oneObject is a service whose keys all name the same object.
type oneObject struct {
	objects.Service

	server                              string
	fault                               objects.Kind
	readFaults, writeFaults, lostWrites int

	content string // empty if absent
	version int
	writes  []string
}

func (s *oneObject) Get(context.Context, string) (_ io.ReadCloser, attrs objects.Attrs, _ error) {
	switch s.readFaults--; {
	case s.readFaults >= 0:
		return nil, attrs, &objects.Error{Kind: s.fault}
	case s.content == "":
		return nil, attrs, &objects.Error{Kind: objects.Absent}
	case s.server != "no versions":
		attrs.Version = strconv.Itoa(s.version)
	}
	return io.NopCloser(strings.NewReader(s.content)), attrs, nil
}

func (s *oneObject) Put(_ context.Context, _ string, content *io.SectionReader, opts objects.PutOptions) error {
	var condition string
	switch {
	case opts.IfAbsent:
		condition = "absent"
	case opts.IfVersion == "":
	case opts.IfVersion != strconv.Itoa(s.version):
		return errors.New("the write names an outdated version")
	case opts.Unquoted:
		condition = "unquoted"
	default:
		condition = "quoted"
	}
	s.writes = append(s.writes, cmp.Or(condition, "none"))
	switch s.writeFaults--; {
	case s.writeFaults >= 0:
		s.version++ // another writer came first
		return &objects.Error{Kind: s.fault}
	case condition != "" && s.server == "unsupported":
		return &objects.Error{Kind: objects.Unsupported}
	case opts.IfVersion != "" && s.server != "conforming" && s.server != "only "+condition:
		return &objects.Error{Kind: objects.Mismatch}
	case len(s.writes) <= s.lostWrites:
		return nil
	}
	data, err := io.ReadAll(content)
	s.content = string(data)
	return err
}
