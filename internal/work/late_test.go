package work

import "testing"

func TestLateLinkPanicsIfItIsReadUnsetOrSetTwice(t *testing.T) {
	t.Parallel()
	panics := func(f func()) (panicked bool) {
		defer func() { panicked = recover() != nil }()
		f()
		return false
	}
	var link Late[int]
	if !panics(func() { link.Get() }) || link.OrZero() != 0 {
		t.Error("an unset link can be read")
	}
	if link.Set(1); !panics(func() { link.Set(2) }) || link.Get() != 1 {
		t.Error("a link can be set twice")
	}
}
