package hook

import (
	"encoding/json"
	"errors"
	"fmt"
	"mime"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cluster/refresh"
)

const (
	maxPaths   = 8  // maximum module paths taken from one payload
	maxModules = 16 // maximum ?module= parameters in the webhook URL
)

func eventOf(h http.Header) string {
	for _, name := range [...]string{"X-GitHub-Event", "X-Gitea-Event", "X-Forgejo-Event", "X-Gogs-Event", "X-Gitlab-Event", "X-Event-Key"} {
		if event := h.Get(name); event != "" {
			return strings.ToLower(event)
		}
	}
	return ""
}

// isPush reports whether event may have changed tags or branches.
func isPush(event string) bool {
	switch event {
	case "", "push", "create", "delete", "release", "push hook", "tag push hook", "release hook", "system hook", "repo:push", "repo:refs_changed":
		return true
	}
	return false
}

func deliveryOf(h http.Header) string {
	for _, name := range [...]string{"X-GitHub-Delivery", "X-Gitea-Delivery", "X-Forgejo-Delivery", "X-Gogs-Delivery", standardID, "Idempotency-Key", "X-Request-Uuid", "X-Request-Id"} {
		if id := h.Get(name); id != "" {
			return name + ":" + id
		}
	}
	return ""
}

// repository holds the payload fields in which code hosts send a repository's URLs.
type repository struct {
	CloneURL   string                               `json:"clone_url"`
	HTMLURL    string                               `json:"html_url"`
	SSHURL     string                               `json:"ssh_url"`
	GitHTTPURL string                               `json:"git_http_url"`
	GitSSHURL  string                               `json:"git_ssh_url"`
	WebURL     string                               `json:"web_url"`
	Links      struct{ HTML struct{ Href string } } // Bitbucket
}

var (
	errBody   = errors.New("request body is not a JSON push event")
	errModule = errors.New("?module= must be a module path or path prefix")
)

func isForm(h http.Header) bool {
	kind, _, _ := mime.ParseMediaType(h.Get("Content-Type"))
	return kind == "application/x-www-form-urlencoded"
}

func payloadOf(h http.Header, body []byte) []byte {
	if isForm(h) {
		form, _ := url.ParseQuery(string(body))            // a partial result is good enough
		if payload := form.Get("payload"); payload != "" { // the field may be missing, because curl labels raw JSON as a form by default
			return []byte(payload)
		}
	}
	return body
}

// pathsOf returns the possible module path prefixes of the repository in a push payload. Each also
// appears with the optional ".git" suffix, and in lower case because some hosts ignore case.
func pathsOf(payload []byte) ([]string, error) {
	var push struct{ Repository, Project repository }
	if err := json.Unmarshal(payload, &push); err != nil {
		return nil, errBody
	}
	var paths []string
	for _, r := range []repository{push.Repository, push.Project} {
		for _, address := range []string{r.CloneURL, r.GitHTTPURL, r.HTMLURL, r.WebURL, r.SSHURL, r.GitSSHURL, r.Links.HTML.Href} {
			path := pathOf(address)
			if path == "" {
				continue
			}
			for _, variant := range []string{path, strings.ToLower(path), path + ".git"} {
				if !slices.Contains(paths, variant) && len(paths) < maxPaths {
					paths = append(paths, variant)
				}
			}
		}
	}
	return paths, nil
}

// pathOf converts a repository URL to a module path prefix, or returns "" if that is not possible.
func pathOf(address string) string {
	if at := strings.IndexByte(address, '@'); at >= 0 && !strings.Contains(address, "://") { // git@host:path
		address = "ssh://" + strings.Replace(address, ":", "/", 1)
	}
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		return ""
	}
	host := u.Hostname()
	if net.ParseIP(host) != nil {
		return ""
	}
	path := strings.ToLower(host) + "/" + strings.TrimSuffix(strings.Trim(u.Path, "/"), ".git")
	if checkPath(path) != nil || !strings.Contains(path, "/") {
		return ""
	}
	return path
}

func checkPath(path string) error {
	if err := (refresh.Subject{Path: path}).Check(); err != nil {
		return err
	}
	host, _, _ := strings.Cut(path, "/")
	if !strings.Contains(host, ".") {
		return errModule
	}
	return module.CheckImportPath(path)
}

func modulesOf(query url.Values) ([]string, error) {
	all := query["module"]
	if len(all) > maxModules {
		return nil, fmt.Errorf("too many ?module= parameters (maximum %d)", maxModules)
	}
	for _, path := range all {
		if checkPath(path) != nil {
			return nil, fmt.Errorf("%w, not %.80q", errModule, path)
		}
	}
	return all, nil
}
