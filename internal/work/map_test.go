package work_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/ringmod/ringmod/internal/work"
)

func TestMapKeepsTheOrderAndStopsAtTheFirstError(t *testing.T) {
	t.Parallel()
	got, err := work.Map(t.Context(), 1, []int{1, 2, 3, 4}, func(_ context.Context, n int) (int, error) {
		if n == 3 {
			return 0, io.EOF
		}
		return 10 * n, nil
	})
	if want := []int{10, 20, 0, 0}; !slices.Equal(got, want) || !errors.Is(err, io.EOF) {
		t.Errorf("got %v, %v, want %v, EOF", got, err, want)
	}
}
