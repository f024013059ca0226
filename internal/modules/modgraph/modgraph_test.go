package modgraph_test

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/gomod"
	"github.com/ringmod/ringmod/internal/modules/modgraph"
)

// usual is a go.mod as go commands write it.
const usual = `// Deprecated: use "v2".
module example.com/app // import "example.com/app"

go 1.24.0

toolchain go1.25.1

require golang.org/x/mod v0.30.0

require (
	example.com/old v2.0.0+incompatible
	// a word, 'quoted' (or not)
	gopkg.in/yaml.v3 v3.0.1 // indirect
	example.com/pseudo/v4 v4.0.0-20240102030405-0123456789ab // indirect; /* as it is */
)

replace (
	golang.org/x/mod => ../mod
	example.com/a v1.0.0 => example.com/b v1.0.0
)

exclude example.com/old v1.0.0

retract v0.9.0 // too early
`

func TestParseReadsWhatGoCommandsRead(t *testing.T) {
	t.Parallel()
	got, err := modgraph.Parse([]byte(usual))
	if err != nil {
		t.Fatal(err)
	}
	want := modgraph.Mod{Prunes: true, Require: []module.Version{
		{Path: "golang.org/x/mod", Version: "v0.30.0"},
		{Path: "example.com/old", Version: "v2.0.0+incompatible"},
		{Path: "gopkg.in/yaml.v3", Version: "v3.0.1"},
		{Path: "example.com/pseudo/v4", Version: "v4.0.0-20240102030405-0123456789ab"},
	}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// FuzzParseAgreesWithParseLax holds the fast path to the parser that go commands have.
func FuzzParseAgreesWithParseLax(f *testing.F) {
	for _, seed := range [...]string{
		usual, strings.ReplaceAll(usual, "\n", "\r\n"), "", "\n", "module a", "module \"a\"\n", "module a\nmodule b\n", "module (\n\ta\n)\n",
		"go 1.16\nrequire a v1.0.0", "go 1.17rc1\n", "go 1.17\ngo 1.17\n", "go v1.18.x\n", "go 1\n", "go (\n1.17\n)\n",
		"require a v1\n", "require a v2.0.0\n", "require a/v2 v2.0.0\n", "require a  v1.0.0\n", "require  v1.0.0\n", "require\ta v1.0.0\n", "require a v1.0.0 b\n", "require\n",
		"require (\n", "require (\n)", "require ()\n", "require (\n) // x\n", "require (\n)x\n", "require( \na v1.0.0\n)\n", "require a (\n)\n",
		"require (\n\ta v1.0.0 (\n)\n", ")\n", "require a v1.0.0//x\n", "require a/* v1.0.0\n", "retract [v1.0.0, v1.1.0]\n", "future x (\ny\n)\n",
		"ignore a b\n", "tool x\ngodebug a=b\n", "require ä v1.0.0\n", "require 'a' v1.0.0\n", "retract (\nv1.0.0\n)\n", "(\n", "require (\nreplace (\n)", " (\n)\n",
		strings.Repeat("]", 1001),
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		got, err := modgraph.Parse(data)
		if errors.Is(err, gomod.ErrLongLine) {
			return
		}
		file, wantErr := modfile.ParseLax("go.mod", data, nil)
		if (err == nil) != (wantErr == nil) {
			t.Fatalf("%q: error %v, want %v", data, err, wantErr)
		}
		if err != nil {
			return
		}
		want := modgraph.Mod{Prunes: file.Go != nil && modgraph.Prunes(file.Go.Version)}
		for _, r := range file.Require {
			want.Require = append(want.Require, r.Mod)
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v, want %+v", data, got, want)
		}
	})
}

func TestNextFollowsTheGraphAsFarAsItIsNotPruned(t *testing.T) {
	t.Parallel()
	for _, c := range [...]struct {
		goVersion string
		whole     bool
		next      int
	}{{"1.16", false, 1}, {"1.16", true, 1}, {"1.17", false, 0}, {"1.17", true, 1}, {"1.17rc1", false, 1}, {"1.21.0", false, 0}} {
		m, err := modgraph.Parse([]byte("module a\ngo " + c.goVersion + "\nrequire b v1.0.0\n"))
		if got := len(m.Next(c.whole)); err != nil || got != c.next {
			t.Errorf("go %s, whole %v: %d modules, %v; want %d", c.goVersion, c.whole, got, err, c.next)
		}
	}
}

func BenchmarkParse(b *testing.B) {
	data := []byte("module example.com/app\n\ngo 1.24.0\n\nrequire (\n" +
		strings.Repeat("\tgithub.com/example/project v0.0.0-20240102030405-0123456789ab // indirect\n", 50) + ")\n")
	b.Run("Parse", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			_, _ = modgraph.Parse(data)
		}
	})
	b.Run("ParseLax", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			_, _ = modfile.ParseLax("go.mod", data, nil)
		}
	})
}
