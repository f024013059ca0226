package golden

import (
	"os"
	"strings"
	"testing"
)

// CheckSection is like Check for the part of a Markdown page between <!-- generated: NAME --> and
// <!-- end -->. Only one test may check the sections of a page, because -update rewrites the file.
func CheckSection(t testing.TB, file, name, got string) {
	t.Helper()
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	start, end := "<!-- generated: "+name+" -->\n\n", "\n<!-- end -->"
	before, rest, hasStart := strings.Cut(string(page), start)
	_, after, hasEnd := strings.Cut(rest, end)
	if !hasStart || !hasEnd {
		t.Fatalf("%s has no markers for the %s section", file, name)
	}
	Check(t, file, before+start+got+end+after)
}
