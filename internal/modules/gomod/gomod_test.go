package gomod

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
)

func directives(f *modfile.File) (all []string) {
	if f.Module != nil {
		all = append(all, "module "+f.Module.Mod.Path)
	}
	if f.Go != nil {
		all = append(all, "go "+f.Go.Version)
	}
	for _, r := range f.Require {
		all = append(all, "require "+r.Mod.String())
	}
	for _, r := range f.Retract {
		all = append(all, "retract "+r.Low+" "+r.High)
	}
	return all
}

func FuzzScanAgreesWithParseLax(f *testing.F) {
	for _, seed := range []string{
		"", "module a.b/c // x\r\n\r\ngo 1.24\r\n", "module (\n\t\"a.b//c\"\n)\n", "module a\nmodule b", "go 1.21\n\ngo 1.22",
		"require ( // x\n\ta.b/c v1.0.0 // indirect\n\n\ta.b/d v1.2.0\n)\nretract [v1.0.0, v1.1.0]", "require (\na.b/c v1.0.0\n",
		"require x (\nmodule a\n)", "require ()\nmodule a", "x (\ny (\n) z\n", "(\nmodule a", "x \"a\\\nb\" (\nmodule a\n)", "x a\"b//c\" (\n", "/* */", "x `\\` (\n)", "x \"\\",
	} {
		f.Add(seed, uint8(0))
		f.Add(seed, uint8(7))
	}
	f.Fuzz(func(t *testing.T, text string, batchSize uint8) {
		var got []string
		err := scan([]byte(text), int(batchSize), func(f *modfile.File) { got = append(got, directives(f)...) })
		if errors.Is(err, ErrLongLine) {
			return
		}
		parsed, wantErr := modfile.ParseLax("go.mod", []byte(text), nil)
		if (err == nil) != (wantErr == nil) {
			t.Fatalf("got error %v, want %v", err, wantErr)
		}
		if err == nil && !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(directives(parsed)))) {
			t.Errorf("got %q, want %q", got, directives(parsed))
		}
	})
}

func TestErrorHasLineNumberInWholeFile(t *testing.T) {
	t.Parallel()
	text := "module a.b/c\nrequire (\n" + strings.Repeat("\ta.b/d v1.0.0\n", 5000) + "\ta.b/e\n)\n"
	err := Scan([]byte(text), func(*modfile.File) {})
	if e, ok := errors.AsType[*modfile.Error](err); !ok || e.Pos.Line != 5003 {
		t.Errorf("got %v, want an error at line 5003", err)
	}
}

func TestLineWithTooManyTokensIsRejected(t *testing.T) {
	t.Parallel()
	if err := Scan([]byte("x"+strings.Repeat(",", maxLineTokens)), func(*modfile.File) {}); !errors.Is(err, ErrLongLine) {
		t.Errorf("got %v, want %v", err, ErrLongLine)
	}
}

func BenchmarkScan15MiB(b *testing.B) {
	data := []byte("module a.b/c\nrequire (\n")
	for i := 0; len(data) < 15<<20; i++ {
		data = fmt.Appendf(data, "\ta.b/m%d v1.0.0\n", i)
	}
	data = append(data, ")\n"...)
	var stats runtime.MemStats
	var peak uint64
	for b.Loop() {
		if err := Scan(data, func(*modfile.File) { runtime.ReadMemStats(&stats); peak = max(peak, stats.HeapAlloc) }); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(peak>>20), "peak-heap-MiB")
}
