// Package sliceutil complements package slices.
package sliceutil

import "slices"

// Map returns the results of convert for each element. The result is never nil.
func Map[In, Out any](list []In, convert func(In) Out) []Out {
	all := make([]Out, len(list))
	for i, item := range list {
		all[i] = convert(item)
	}
	return all
}

// Filter returns a new slice with the elements for which keep is true, or nil.
func Filter[T any](list []T, keep func(T) bool) (kept []T) {
	for _, item := range list {
		if keep(item) {
			kept = append(kept, item)
		}
	}
	return kept
}

// Unique removes all but the first occurrence of each element, in place.
func Unique[T comparable](list []T) []T { return UniqueBy(list, func(item T) T { return item }) }

// UniqueBy is like Unique, but compares the keys of the elements.
func UniqueBy[T any, K comparable](list []T, key func(T) K) []T {
	seen := make(map[K]bool, len(list))
	return slices.DeleteFunc(list, func(item T) bool {
		k := key(item)
		duplicate := seen[k]
		seen[k] = true
		return duplicate
	})
}

// Count returns the number of elements for which match is true.
func Count[T any](list []T, match func(T) bool) (n int) {
	for _, item := range list {
		if match(item) {
			n++
		}
	}
	return n
}

// TrueFirst is a comparison for sorting that puts true before false.
func TrueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
