// Package sliceutil complements package slices.
package sliceutil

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
