package table_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
)

func TestCursorResumesRepeatsAFailedStepAndStartsAgainAtTheEnd(t *testing.T) {
	t.Parallel()
	db, failure := &tabletest.DB{}, errors.New("failed")
	for _, call := range []struct {
		rows         int64
		failAt, want string
	}{{3, "-", "[ b]"}, {0, "-", "[]"}, {9, "d", "[c d]"}, {9, "-", "[d e]"}, {1, "-", "[]"}, {1, "-", "[b]"}} {
		var steps []string
		err := table.Cursor{DB: db, Name: "test"}.Advance(call.rows, func(from string) (int, string, error) {
			if steps = append(steps, from); from == call.failAt {
				return 0, "", failure
			}
			return 2, map[string]string{"": "b", "b": "c", "c": "d", "d": "e"}[from], nil
		})
		if fmt.Sprint(steps) != call.want || errors.Is(err, failure) != (call.failAt != "-") {
			t.Errorf("%+v: got the steps %q, %v", call, steps, err)
		}
	}
}
