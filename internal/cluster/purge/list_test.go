package purge_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// The list names modules and versions in the syntax of the command line. If the purge of a version
// is lifted for only some of its files, each file is listed separately.
func TestPurgeListCombinesTheTombstonesOfOneCommand(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		set := purge.NewSet()
		k := purge.New(purge.Config{Set: set})
		write := func(lift bool, text, operator string, names ...purge.Name) {
			if _, err := set.WriteFor(operator, names, lift, text); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Hour)
		}
		for _, n := range names(t, "example.com/old", "") {
			merge(t, set, purge.Tombstone{Name: n, Epoch: 1, Made: time.Now().Add(-31 * day)})
		}
		write(false, "secret", "ann", names(t, "example.com/M", "v1.0.0")...)
		write(false, "", "", names(t, "example.com/m", "")...)
		write(false, "", "", purge.Name{Name: "example.com/!team/", Prefix: true})
		write(false, "", "", purge.Name{Name: "example.com/m/@v/v1.", Prefix: true})
		write(true, "", "bob", names(t, "example.com/M", "v1.0.0")...)
		write(false, "", "", names(t, "example.com/n", "v1.0.0")...)
		write(true, "wrong file", "", names(t, "example.com/n", "v1.0.0")[2])
		want := []string{
			"example.com/n/@v/v1.0.0.zip lifted wrong file",
			"example.com/n/@v/v1.0.0.mod active", "example.com/n/@v/v1.0.0.info active",
			"example.com/M@v1.0.0 lifted secret by bob",
			"example.com/m/@v/v1.* active", "example.com/Team/... active", "example.com/m active", "example.com/old ended",
		}
		if got := listOf(k); !slices.Equal(got, want) {
			t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		time.Sleep(31 * 24 * time.Hour)
		if got := strings.Join(listOf(k), "\n"); strings.Contains(got, "lifted") || strings.Count(got, "active") != 5 {
			t.Errorf("a month later:\n%s", got)
		}
	})
}

func TestPurgeListShowsWhetherTheGoModIsServed(t *testing.T) {
	t.Parallel()
	set, all := purge.NewSet(), names(t, "a.b/c", "v1.0.0")
	sparing, goMod := []purge.Name{all[0], all[2]}, all[1:2]
	for i, step := range []struct {
		names []purge.Name
		lift  bool
		want  string
	}{
		{sparing, false, "a.b/c@v1.0.0 active spared"},
		{all, true, "a.b/c@v1.0.0 lifted"},
		{sparing, false, "a.b/c@v1.0.0 active spared"},
		{goMod, false, "a.b/c/@v/v1.0.0.mod active, a.b/c@v1.0.0 active"},
		{sparing, false, "a.b/c@v1.0.0 active, a.b/c/@v/v1.0.0.mod active"},
		{all, false, "a.b/c@v1.0.0 active"},
		{goMod, true, "a.b/c/@v/v1.0.0.mod lifted, a.b/c@v1.0.0 active spared"},
	} {
		_, err := set.Write(step.names, step.lift, "")
		if got := strings.Join(listOf(purge.New(purge.Config{Set: set})), ", "); err != nil || got != step.want {
			t.Errorf("step %d: got %q, %v, want %q", i, got, err, step.want)
		}
	}
}

func listOf(k *purge.Keeper) (lines []string) {
	for _, p := range k.List() {
		lines = append(lines, lineOf(p))
	}
	return lines
}

func lineOf(p *ringmodv1.PurgeRecord) string {
	words := []string{p.GetName(), "ended"}
	switch {
	case p.GetLifted():
		words[1] = "lifted"
	case p.GetPermanent() && p.GetLeft().AsDuration() > 365*day:
		words[1] = "active"
	}
	if p.GetServesGoMod() {
		words = append(words, "spared")
	}
	if p.GetText() != "" {
		words = append(words, p.GetText())
	}
	if p.GetOperator() != "" {
		words = append(words, "by", p.GetOperator())
	}
	return strings.Join(words, " ")
}
