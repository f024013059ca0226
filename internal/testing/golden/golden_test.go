package golden

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

type recorder struct {
	testing.TB
	message string
}

func (r *recorder) Errorf(format string, args ...any) { r.message = fmt.Sprintf(format, args...) }

func TestMismatchPrintsOnlyTheChangeAndHowToUpdate(t *testing.T) { //nolint:paralleltest // it sets a flag
	file, common := filepath.Join(t.TempDir(), "new", "file"), strings.Repeat("same\n", 500)
	r := &recorder{TB: t}
	if Check(r, file, "") || r.message == "" {
		t.Error("a missing file matches empty output")
	}
	*update = true
	Check(t, file, common+"old\n"+common)
	*update = false
	if Check(r, file, common+"new\n"+common) {
		t.Error("different output matches")
	}
	command := " ./internal/testing/golden -run '^" + t.Name() + "$' -update"
	if !strings.Contains(r.message, "\n-old\n+new\n") || !strings.HasSuffix(r.message, command) || strings.Count(r.message, "\n") > 10 {
		t.Errorf("got:\n%s", r.message)
	}
	Check(t, file, common+"old\n"+common)
}
