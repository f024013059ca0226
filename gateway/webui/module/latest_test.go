package module

import (
	"net/http"
	"testing"
	"time"
)

func TestOnlyTheVersionThatTheGoCommandSelectsIsCalledLatest(t *testing.T) {
	t.Parallel()
	const (
		badge, unknown = ">Latest</span>", "!Latest"
		old, head      = "v0.0.0-20240101000000-aaaaaaaaaaaa", "v0.0.0-20240901000000-ffffffffffff"
	)
	for name, tc := range map[string]struct {
		cached, goMod string
		documents     map[string]string
		age           time.Duration
		want          []string
	}{
		"no stored list":        {cached: "v1.0.0", want: []string{unknown}},
		"highest in the list":   {cached: "v1.0.0", documents: map[string]string{"/@v/list": "v0.9.0\nv1.0.0\nv1.1.0-rc.1\n"}, want: []string{badge}},
		"newer than the list":   {cached: "v1.0.0", documents: map[string]string{"/@v/list": "v0.9.0\n"}, want: []string{badge}},
		"old list":              {cached: "v1.0.0", documents: map[string]string{"/@v/list": "v1.0.0\n"}, age: 25 * time.Hour, want: []string{unknown}},
		"upstream has a newer":  {cached: "v1.0.0", documents: map[string]string{"/@v/list": "v1.0.0\nv1.1.0\n"}, want: []string{"!" + badge, "Latest is v1.1.0"}},
		"retracted":             {cached: "v1.0.0", goMod: "retract v1.0.0\n", documents: map[string]string{"/@v/list": "v0.9.0\nv1.0.0\n"}, want: []string{"!" + badge, "Latest is v0.9.0"}},
		"newest commit":         {cached: head, documents: map[string]string{"/@v/list": "", "/@latest": `{"Version":"` + head + `"}`}, want: []string{badge}},
		"earlier commit":        {cached: old, documents: map[string]string{"/@v/list": "", "/@latest": `{"Version":"` + head + `"}`}, want: []string{"!" + badge, "Latest is " + head}},
		"unknown newest commit": {cached: old, documents: map[string]string{"/@v/list": ""}, want: []string{unknown}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.add(lib, tc.cached, "module "+lib+"\ngo 1.21\n"+tc.goMod)
			for name, text := range tc.documents {
				w.files[lib+name] = text
			}
			w.age = tc.age
			w.want(t, lib, http.StatusOK, tc.want...)
		})
	}
}

func TestPageWithoutAVersionOpensTheLatestIfANodeHasItsZip(t *testing.T) {
	t.Parallel()
	const latest, higher = "v1.5.0", "v2.0.0+incompatible"
	for replicas, want := range []string{higher, latest} {
		w := newWorld(t)
		w.add(lib, latest, "module "+lib+"\ngo 1.21\n").Replicas = uint32(replicas)
		w.add(lib, higher, "module "+lib+"\n")
		w.files[lib+"/@v/list"] = latest + "\n" + higher + "\n"
		w.want(t, lib, http.StatusOK, content+lib+"@"+want)
	}
}
