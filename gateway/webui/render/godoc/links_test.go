package godoc

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestStandardLibraryListIsComplete(t *testing.T) {
	t.Parallel()
	out, err := exec.Command("go", "list", "-find", "std").Output()
	if err != nil {
		t.Fatal(err)
	}
	for importPath := range strings.FieldsSeq(string(out)) {
		elements := strings.Split(importPath, "/")
		if elements[0] != "vendor" && !slices.Contains(elements, "internal") && !IsStandard(importPath) {
			t.Errorf("add %s to std.txt", importPath)
		}
	}
}
