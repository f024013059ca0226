package deploy

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/ringmod/ringmod/test/wan"
)

// snippet is the environment and commands that a CI system or BuildKit derives from a code block in
// docs/clients.md.
type snippet struct {
	env    map[string]string
	script []string
}

// ciToken grants access to the gateway. Every snippet uses it as its secret.
const ciToken = "ci-JX2wq5bTdcqHmS"

// The test runs each snippet with an empty module cache, against a gateway at
// https://go.example.com that requires a token.
func TestDocumentedCISnippetsBuildThroughAGateway(t *testing.T) {
	t.Parallel()
	g := newGuide(t, "clients.md", []member{{"serve", "ringmod", "", "192.0.2.1"}})
	gateway := g.machines["ringmod serve"]
	g.runOn("ringmod serve", "install \"$PROGRAM\" /usr/local/bin/ringmod\ninstall -d -o 65534 /var/lib/ringmod\n"+
		"echo 'ci "+ciToken+" *' >/etc/tokens; chown 65534 /etc/tokens; chmod 600 /etc/tokens")
	gateway.StartContainer(nil, "serve", "--http-addr=192.0.2.1:8080", "--data-dir=/var/lib/ringmod", "--upstream=https://mirror.example.com",
		"--auth-file=/etc/tokens", "--public-url=https://go.example.com")
	terminateTLS(t, gateway.Host.(*wan.Site))
	g.runOn("berlin developer", "echo 192.0.2.1 go.example.com >>/etc/hosts")

	page := strings.NewReplacer("${{ secrets.RINGMOD_TOKEN }}", ciToken).Replace(g.page)
	for name, p := range map[string]snippet{"GitHub": gitHubSnippet(t, page), "GitLab": gitLabSnippet(t, page), "BuildKit": buildKitSnippet(page)} {
		if len(p.script) < 2 || p.env["GOPROXY"] != "https://go.example.com" {
			t.Fatalf("%s: read %v", name, p)
		}
		script := `export HOME=$(mktemp -d -p "$PWD") GOFLAGS=-modcacherw\ -mod=mod GOTOOLCHAIN=local` + "\n"
		for variable, value := range p.env {
			script += fmt.Sprintf("export %s='%s'\n", variable, value)
		}
		script += `mkdir "$HOME/src"; cd "$HOME/src"` + "\n" +
			`printf 'module example.com/work\n\ngo 1.24\n\nrequire example.com/first v1.0.0\n' >go.mod` + "\n" +
			`printf 'package main\n\nimport _ "example.com/first"\n\nfunc main() {}\n' >main.go` + "\n"
		g.runOn("berlin developer", script+strings.Join(p.script, "\n"))
	}
	g.wantFetches("first", 1)
}

// terminateTLS starts a reverse proxy at site that acts as an ingress for the gateway.
func terminateTLS(t *testing.T, site *wan.Site) {
	t.Helper()
	l, err := site.ListenOn(t.Context(), 443)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "192.0.2.1:8080"})
	proxy.Transport = &http.Transport{DialContext: site.Dial}
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: proxy}}
	server.StartTLS()
	t.Cleanup(server.Close)
}

// fenced returns the first code block under the heading with the given title.
func fenced(page, title string) string {
	_, rest, _ := strings.Cut(page, "# "+title+"\n")
	_, rest, _ = strings.Cut(rest, "\n```")
	_, rest, _ = strings.Cut(rest, "\n")
	text, _, _ := strings.Cut(rest, "```\n")
	return text
}

func gitHubSnippet(t *testing.T, page string) snippet {
	t.Helper()
	var file struct {
		Env  map[string]string
		Jobs map[string]struct {
			Steps []struct {
				Run string
				Env map[string]string
			}
		}
	}
	if err := yaml.Unmarshal([]byte(fenced(page, "GitHub Actions")), &file); err != nil {
		t.Fatal(err)
	}
	p := snippet{env: file.Env}
	for _, step := range file.Jobs["test"].Steps {
		command := step.Run
		for variable, value := range step.Env {
			command = fmt.Sprintf("%s='%s'\n%s", variable, value, command)
		}
		if step.Run != "" {
			p.script = append(p.script, command)
		}
	}
	return p
}

func gitLabSnippet(t *testing.T, page string) snippet {
	t.Helper()
	var file struct {
		Test struct {
			Variables map[string]string
			Script    []string
		}
	}
	if err := yaml.Unmarshal([]byte(fenced(page, "GitLab CI")), &file); err != nil {
		t.Fatal(err)
	}
	file.Test.Variables["RINGMOD_TOKEN"] = ciToken
	return snippet{file.Test.Variables, file.Test.Script}
}

// buildKitSnippet imitates 'docker build': it writes ~/.netrc in place of the secret mount, and
// sets the build arguments as environment variables.
func buildKitSnippet(page string) snippet {
	p := snippet{env: map[string]string{}, script: []string{"echo 'machine go.example.com login token password " + ciToken + "' >~/.netrc"}}
	for _, m := range regexp.MustCompile(`--build-arg (\w+)=(\S+)`).FindAllStringSubmatch(page, -1) {
		p.env[m[1]] = m[2]
	}
	for _, m := range regexp.MustCompile(`(?m)^RUN --mount=type=secret,id=netrc,target=/root/.netrc (.*)$`).FindAllStringSubmatch(page, -1) {
		p.script = append(p.script, strings.ReplaceAll(m[1], "/usr/local/bin/", "bin/"))
	}
	return p
}
