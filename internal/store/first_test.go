package store

import (
	"fmt"
	"slices"
	"testing"
)

func TestFirstSeenTimesSurviveARestartAndCanBeListedInPages(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := openTest(t, dir)
	var all []First
	for i := range 500 {
		all = append(all, First{Version: fmt.Sprintf("example.com/m@v1.0.%d", i), Time: int64(1000 + i/2)}) // two versions share each time
	}
	if err := d.PutFirsts(all...); err != nil {
		t.Fatal(err)
	}
	moved := First{Version: all[0].Version, Time: 5000}
	if err := d.PutFirsts(moved); err != nil {
		t.Fatal(err)
	}
	d.Close()
	d = openTest(t, dir)
	var got []First
	for from, more := int64(0), true; more; more = from != 0 {
		page, next, err := d.Firsts(from, 7)
		if err != nil || next != 0 && next <= from {
			t.Fatalf("after %d comes %d, %v", from, next, err)
		}
		got, from = append(got, page...), next
	}
	slices.SortStableFunc(got, func(a, b First) int { return int(a.Time - b.Time) })
	if len(got) != len(all) || got[0] != all[1] || got[len(got)-1] != moved {
		t.Errorf("there are %d versions from %v to %v, want %d from %v to %v", len(got), got[0], got[len(got)-1], len(all), all[1], moved)
	}
	times, err := d.FirstTimes(all[0].Version, all[499].Version, "example.com/other@v1.0.0")
	if err != nil || !slices.Equal(times, []int64{5000, 1249, 0}) {
		t.Errorf("the times are %v, %v", times, err)
	}
}
