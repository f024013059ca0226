package work

import (
	"fmt"
	"sync/atomic"
)

// Late is a link to a component that is built after its user. The zero value is unset.
type Late[T any] struct{ value atomic.Pointer[T] }

// Set panics if the link is already set.
func (l *Late[T]) Set(v T) {
	if !l.value.CompareAndSwap(nil, &v) {
		panic(fmt.Sprintf("%T is set twice", l))
	}
}

// Get panics if the link is unset. Call it once at startup, so that a missing link fails then.
func (l *Late[T]) Get() T {
	v := l.value.Load()
	if v == nil {
		panic(fmt.Sprintf("%T is read before it is set", l))
	}
	return *v
}

// OrZero is for notifications that can arrive while the component is being built.
func (l *Late[T]) OrZero() (zero T) {
	if v := l.value.Load(); v != nil {
		return *v
	}
	return zero
}
