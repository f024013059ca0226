package matrix

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

// oracle runs the go command without ringmod, against sources on loopback that no fault affects.
type oracle struct {
	// proxy has what the row's proxy had at its last response, and the published modules. It lacks versions that a rule hides.
	proxy *upstreamtest.Server
	// pages serves go-import tags. Git reads the row's repositories as files.
	pages *gitserver.Server
	goCmd *harness.Go
}

func newOracle(t *testing.T, git *gitserver.Server) *oracle {
	t.Helper()
	o := &oracle{proxy: upstreamtest.New(t), pages: gitserver.New(t)}
	config := fmt.Sprintf("[url \"file://%s/\"]\ninsteadOf = https://%s/\n", filepath.Dir(git.Dir(privateHost+"/x")), privateHost)
	dir := writeFiles(t, map[string]string{"gitconfig": config})
	o.goCmd = harness.NewGo(t, append(o.pages.Env(), "GOPROXY="+o.proxy.URL+",direct", "GOSUMDB=off", "GOGC=off",
		"GIT_CONFIG_GLOBAL="+filepath.Join(dir, "gitconfig"), "GIT_CONFIG_NOSYSTEM=1", "SSL_CERT_DIR="+dir)...)
	return o
}

// project is the files of a user's module, by name.
type project map[string]string

func readProject(t *testing.T, dir string) project {
	t.Helper()
	p := make(project)
	for _, name := range []string{"go.mod", "go.sum", "work.go"} {
		switch data, err := os.ReadFile(filepath.Join(dir, name)); {
		case err == nil:
			p[name] = string(data)
		case !errors.Is(err, fs.ErrNotExist):
			t.Fatal(err)
		}
	}
	return p
}

// check returns an error unless the go command, with an empty module cache, turns the project before into got.
func (o *oracle) check(t *testing.T, args []string, before, got project) error {
	t.Helper()
	edits := args[0] == "get" || slices.Contains(args, "tidy")
	if !edits && maps.Equal(before, got) {
		return nil
	}
	if err := os.RemoveAll(o.goCmd.ModCache); err != nil {
		return err
	}
	o.goCmd.Dir = writeFiles(t, before)
	command := strings.Join(args, " ")
	if out, err := o.goCmd.Run(args...); err != nil {
		return fmt.Errorf("go %s succeeded, but fails without ringmod: %w\n%s", command, err, out)
	}
	if want := readProject(t, o.goCmd.Dir); !maps.Equal(got, want) {
		return fmt.Errorf("go %s wrote\n%s%s\nWithout ringmod, it writes\n%s%s", command, got["go.mod"], got["go.sum"], want["go.mod"], want["go.sum"])
	}
	return nil
}
