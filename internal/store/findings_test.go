package store

import (
	"testing"
	"time"
)

func TestStoredFindingFormatIsStable(t *testing.T) {
	t.Parallel()
	const stored = "\x01\x01o\x01n\x01r\x01f\x01s\x01t\x02\x03\x04\x00\x00\x00"
	f := Finding{Name: "name", Old: "o", New: "n", Repository: "r", Ref: "f", Source: "s", Text: "t", First: time.Unix(1, 3).UTC(), Looked: time.Unix(2, 0).UTC()}
	if got := string(f.encode()); got != stored {
		t.Errorf("encoded as %q, want %q", got, stored)
	}
	if got, ok := decodeFinding("name", []byte(stored)); !ok || got != f {
		t.Errorf("decoded as %+v, %v, want %+v", got, ok, f)
	}
}

func FuzzFinding(f *testing.F) {
	f.Add((&Finding{Old: "1", New: "2", First: time.Now(), Looked: time.Now(), Closed: time.Now()}).encode())
	f.Fuzz(func(t *testing.T, data []byte) {
		first, ok := decodeFinding("n", data)
		if !ok {
			return
		}
		for _, s := range first.strings() {
			*s = (*s)[:min(len(*s), maxFindingText)]
		}
		if again, ok := decodeFinding("n", first.encode()); !ok || first != again {
			t.Errorf("%+v became %+v, %v", first, again, ok)
		}
	})
}
