package direct

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/sys/command"
	"github.com/ringmod/ringmod/node/direct/internal/refs"
)

// goQuery is a question for the go command, with the part of the repository that it needs.
type goQuery struct {
	text    string
	refs    refs.Listing
	commit  string   // to which the query leads; it has the module
	shallow []string // commits whose parents the clone may lack
}

// askGo runs the go command without a network, in an empty module cache.
func (a *attempt) askGo(ctx context.Context, q goQuery) (version, error) {
	dir, err := os.MkdirTemp(a.visitsDir(), "")
	if err != nil {
		return version{}, fmt.Errorf("creating a directory for the go command: %w", err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	env, err := a.prepareModuleCache(dir, q)
	if err != nil {
		return version{}, err
	}
	proxy, err := startProxy(serveTag(goimport.Tag{Prefix: a.loc.Prefix, VCS: "git", URL: a.offlineURL(), Subdir: a.loc.Subdir}))
	if err != nil {
		return version{}, err
	}
	defer proxy.close()
	trace := filepath.Join(dir, "trace")
	found, err := a.runGo(ctx, slices.Concat(env, proxy.environ(), []string{"GIT_TRACE2_EVENT=" + trace}), "list", "-m", "-json", a.target.Path+"@"+q.text)
	exit, failed := errors.AsType[*command.ExitError](err)
	if err == nil || failed {
		if traceErr := checkTrace(trace); traceErr != nil {
			return version{}, traceErr
		}
	}
	if failed && isVerdictOfGo(strings.ReplaceAll(exit.Stderr, "@"+q.text, "")) {
		return version{}, notFound(a.summarize(strings.ReplaceAll(exit.Stderr, a.target.Path+"@"+q.text+": ", "")))
	}
	if err != nil {
		return version{}, err
	}
	found.Origin.URL, found.Origin.Hash = a.listed.url, cmp.Or(found.Origin.Hash, q.commit)
	if found.Origin.TagSum != "" { // the go command has seen only some of the tags
		found.Origin.TagSum = a.listed.refs.TagSum(found.Origin.TagPrefix)
	}
	s, err := a.snapshotAt(ctx, found.Origin.Hash)
	return version{found.info, s}, err
}

// offlineURL returns the URL under which the go command finds the repository in askGo.
func (a *attempt) offlineURL() string {
	if implied, _ := goimport.FromPath(a.target.Path); implied.URL != "" {
		return a.loc.urls(false)[0]
	}
	return "https://repository.invalid/clone"
}

// prepareModuleCache puts a repository with the refs of q where the go command keeps its clone, and returns the
// environment that makes this repository its own remote. A go command with another layout would clone it.
func (a *attempt) prepareModuleCache(dir string, q goQuery) (env []string, _ error) {
	key := "git3:" + a.offlineURL()
	repo, err := a.clone.BorrowAt(filepath.Join(dir, "cache", "vcs", fmt.Sprintf("%x", sha256.Sum256([]byte(key)))))
	if err != nil {
		return nil, err
	}
	names := q.refs.ByName()
	names[refs.Head] = q.commit // the go command fetches it from a shallow repository
	config := fmt.Sprintf("[url %s]\n\tinsteadOf = %s\n[remote \"origin\"]\n\turl = %[2]s\n", quoteGit(filepath.ToSlash(repo.Dir)), quoteGit(a.offlineURL()))
	configFile := filepath.Join(dir, "gitconfig")
	err = errors.Join(repo.SetShallow(q.shallow...), repo.SetRefs(names), os.WriteFile(repo.Dir+".info", []byte(key), 0o600), os.WriteFile(configFile, []byte(config), 0o600))
	// GOINSECURE makes the go command request the go-import tag over plain HTTP, which the loopback proxy can answer.
	return []string{"GOMODCACHE=" + dir, "GIT_CONFIG_GLOBAL=" + configFile, "GIT_ALLOW_PROTOCOL=file:https", "GOINSECURE=*", "GOAUTH=off", "NETRC=" + os.DevNull}, err
}

// serveTag responds to every plain HTTP request with a go-import tag, and refuses tunnels.
func serveTag(tag goimport.Tag) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			http.Error(w, "the go command runs without a network", http.StatusBadGateway)
			return
		}
		fmt.Fprintf(w, "<meta name=\"go-import\" content=\"%s\">\n", html.EscapeString(strings.Join([]string{tag.Prefix, tag.VCS, tag.URL, tag.Subdir}, " ")))
	}
}

// checkTrace fails if git's event log shows damage, or a git that has crashed. The go command takes both for
// a file or revision that does not exist, which can change its answer without an error.
func checkTrace(file string) error {
	data, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	running := 0
	for line := range bytes.Lines(data) {
		var e struct{ Event, Fmt, Msg string }
		_ = json.Unmarshal(line, &e) // a line that is cut off leaves a git without its end
		switch {
		case e.Event == "version":
			running++
		case e.Event == "atexit":
			running--
		case e.Event == "error" && damage.MatchString(e.Fmt): // Msg also has names that the module's author chooses
			return errors.New("git: " + e.Msg)
		}
	}
	if running != 0 {
		return errors.New("git has crashed or was killed")
	}
	return nil
}
