package schemas

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/loader"
	compose "github.com/compose-spec/compose-go/v2/types"
)

// TestComposeFileMatchesSchema loads deploy/compose.yaml with Docker Compose's library, whose schema rejects
// unknown keys.
func TestComposeFileMatchesSchema(t *testing.T) {
	t.Parallel()
	read := func(change *strings.Replacer) (*compose.Project, error) {
		text, err := os.ReadFile("../../deploy/compose.yaml")
		if err != nil {
			t.Fatal(err)
		}
		return loader.LoadWithContext(t.Context(), compose.ConfigDetails{
			WorkingDir:  "../../deploy",
			ConfigFiles: []compose.ConfigFile{{Filename: "compose.yaml", Content: []byte(change.Replace(string(text)))}},
		})
	}
	project, err := read(strings.NewReplacer())
	if err != nil {
		t.Fatal(err)
	}
	if names := project.ServiceNames(); len(names) != 6 {
		t.Errorf("services %q, want init, three nodes, a gateway and Prometheus", names)
	}
	build := project.Services["init"].Build
	if _, err := os.Stat(filepath.Join(build.Context, build.Dockerfile)); err != nil || build.DockerfileInline != "" {
		t.Errorf("%v; want a Dockerfile, because only BuildKit supports inline ones", err)
	}
	if _, err := read(strings.NewReplacer("hostname: n2", "hostnam: n2")); err == nil {
		t.Error("a misspelled key was accepted")
	}
}
