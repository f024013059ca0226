package admincmd

import (
	"reflect"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/health/healthtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestTableIsSplitAndWrappedWithoutLosingACell(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		table Table
		want  []*Table
	}{
		"exact fit": {
			Table{{"ID", "A", "B"}, {"n1", "äääää", "bbbbb"}, {"n2", "-", "-"}},
			[]*Table{{{"ID", "A", "B"}, {"n1", "äääää", "bbbbb"}, {"n2", "-", "-"}}},
		},
		"further table": {
			Table{{"ID", "A", "B"}, {"n1", "aaaaaa", "bbbbb"}, {"n2", "-", "-"}},
			[]*Table{{{"ID", "A"}, {"n1", "aaaaaa"}, {"n2", "-"}}, {{"ID", "B"}, {"n1", "bbbbb"}}},
		},
		"long text": {
			Table{{"ID", "A", "B"}, {"n1", "a", "no route to 0123456789abcdef"}},
			[]*Table{{{"ID", "A"}, {"n1", "a"}}, {{"ID", "B"}, {"n1", "no route to"}, {"", "0123456789ab"}, {"", "cdef"}}},
		},
		"long first column": {
			Table{{"ID", "A"}, {"0123456789abcdef", "up"}},
			[]*Table{{{"ID", "A"}, {"0123456789ab", "up"}, {"cdef", ""}}},
		},
	} {
		if got := tt.table.fit(16); !reflect.DeepEqual(got, tt.want) {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

// wideStatus has long names, clones, a long error and a rotation.
func wideStatus() *ringmodv1.StatusResponse {
	r := healthtest.AfterAMonth()
	for _, m := range r.GetMembers() {
		m.Member.Id = "ringmod-production-7d9f8b6c5d-" + m.GetMember().GetId()
		m.Member.Zone = "europe-west4-a"
		if report := m.GetReport(); report != nil {
			report.Clones, report.CloneBytes = 17, 3<<29
			report.Hosts = []*ringmodv1.HostReport{{
				Host: "mirror.example.com", LastError: strings.Repeat("connection refused: ", 20), LastErrorAge: &durationpb.Duration{},
			}}
		}
	}
	healthtest.SetKeys(r, "12", "ab")
	return r
}

func TestStatusFitsTheTerminal(t *testing.T) {
	t.Parallel()
	colors := regexp.MustCompile("\x1b\\[[0-9;]*m")
	for _, state := range append(healthtest.States(), healthtest.State{Name: "wide", Status: wideStatus()}) {
		r := state.Status
		r.Health, r.Rotations = health.Judge(r, healthtest.Now), health.Rotations(r)
		var out strings.Builder
		printStatus(&out, r, statusFormat{width: 120})
		for line := range strings.SplitSeq(colors.ReplaceAllString(out.String(), ""), "\n") {
			if n := utf8.RuneCountInString(line); n > 120 {
				t.Errorf("%s: %d columns: %s", state.Name, n, line)
			}
		}
	}
}

func TestTablesHaveAtLeast80ColumnsAnd120InAPipe(t *testing.T) {
	t.Parallel()
	table := Table{{"ID", "TEXT"}, {"n1", strings.Repeat("x", 500)}}
	for terminal, want := range map[int]int{0: 120, 40: 80, 200: 200} {
		var out strings.Builder
		table.printFitted(&out, terminal)
		got := 0
		for line := range strings.SplitSeq(out.String(), "\n") {
			got = max(got, len(line))
		}
		if got != want {
			t.Errorf("terminal of %d: got %d columns, want %d", terminal, got, want)
		}
	}
}
