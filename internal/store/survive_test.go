package store

import (
	"errors"
	"io"
	"testing"
)

// opaque wraps a Pending and has no Unwrap method.
type opaque struct{ Pending }

// transparent wraps a Pending and has an Unwrap method.
type transparent struct{ Pending }

func (p transparent) Unwrap() Pending { return p.Pending }

func TestSurviveFunctionWorksThroughNestedWrappersOfAPendingWrite(t *testing.T) {
	t.Parallel()
	const name = "example.com/a/@v/v1.0.0.zip"
	dir, data := t.TempDir(), content(name, 1000)
	d := openTest(t, dir)
	p, err := Watch(d, func(Entry) {}).Create(name)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(p, data); err != nil {
		t.Fatal(err)
	}
	if err := Survive(transparent{transparent{p}}, Proof{H1: "h1:x"}); err != nil {
		t.Fatal(err)
	}
	unwrap(p).(*pending).current().Close() // simulate a process that is killed before Commit
	d.Close()
	want(t, openTest(t, dir), name, data)
}

func TestSurviveReturnsErrUnsupportedForAWrapperWithoutUnwrap(t *testing.T) {
	t.Parallel()
	p, err := openTest(t, t.TempDir()).Create("example.com/a/@v/v1.0.0.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer p.Abort()
	if err := Survive(opaque{p}, Proof{}); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("got %v, want errors.ErrUnsupported", err)
	}
}
