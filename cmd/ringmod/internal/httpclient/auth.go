package httpclient

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/config/textfile"
)

// authenticator implements GOAUTH; see "go help goauth". It ignores commands that fail: the request
// is then rejected, and the go command reports why.
type authenticator struct {
	commands [][]string
	netrc    string

	mu       sync.Mutex
	byPrefix map[string]http.Header // by URL without "https://"; nil until first use
	renewed  map[renewal]bool
}

// renewal is a kind of rejection after which the commands ran and changed nothing.
type renewal struct {
	host   string
	status int
}

// word matches an argument of a command. Quotes count only at its start, and nothing is escaped.
var word = regexp.MustCompile(`"[^"]*"|'[^']*'|\S+`)

func newAuthenticator(goauth, netrcFile string) *authenticator {
	a := &authenticator{netrc: netrcFile, renewed: map[renewal]bool{}}
	for command := range strings.SplitSeq(goauth, ";") {
		words := word.FindAllString(command, -1)
		for i, w := range words {
			if len(w) > 1 && (w[0] == '"' || w[0] == '\'') && w[len(w)-1] == w[0] {
				words[i] = w[1 : len(w)-1]
			}
		}
		if len(words) == 0 || words[0] == "off" {
			return &authenticator{renewed: a.renewed}
		}
		a.commands = append(a.commands, words)
	}
	return a
}

// credentials returns the headers to send to u.
func (a *authenticator) credentials(ctx context.Context, u *url.URL) http.Header {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byPrefix == nil {
		a.byPrefix = map[string]http.Header{}
		a.run(ctx, nil, nil)
	}
	return a.lookup(u)
}

// renew returns the credentials for u after a request with sent was rejected, and whether they differ.
func (a *authenticator) renew(ctx context.Context, u *url.URL, sent http.Header, resp *http.Response) (_ http.Header, changed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	unchanged := func() bool { return maps.EqualFunc(a.lookup(u), sent, slices.Equal) }
	if kind := (renewal{u.Host, resp.StatusCode}); unchanged() && !a.renewed[kind] {
		a.run(ctx, u, resp)
		a.renewed[kind] = unchanged()
	}
	return a.lookup(u), !unchanged()
}

// lookup returns the credentials of the longest prefix of u.
func (a *authenticator) lookup(u *url.URL) http.Header {
	for prefix := u.Host + u.EscapedPath(); ; {
		if header := a.byPrefix[prefix]; len(header) > 0 {
			return header
		}
		i := strings.LastIndexByte(prefix, '/')
		if i < 0 {
			return nil
		}
		prefix = prefix[:i]
	}
}

// run runs the commands, last to first so that earlier ones take precedence. u and resp describe a
// rejected request, and are nil for the first run.
func (a *authenticator) run(ctx context.Context, u *url.URL, resp *http.Response) {
	for _, words := range slices.Backward(a.commands) {
		switch {
		case words[0] == "netrc":
			data, _ := textfile.Netrc.ReadFile(a.netrc)
			for _, m := range slices.Backward(netrc.Parse(data)) {
				a.byPrefix[m.Name] = basicAuth(m.Login, m.Password)
			}
		case words[0] != "git":
			maps.Copy(a.byPrefix, runCommand(ctx, words, u, resp))
		case len(words) == 2 && u != nil:
			maps.Copy(a.byPrefix, gitCredentials(ctx, words[1], u))
		}
	}
}

func basicAuth(user, password string) http.Header {
	req := http.Request{Header: http.Header{}}
	req.SetBasicAuth(user, password)
	return req.Header
}

// gitCredentials asks git's credential helpers, as configured in dir.
func gitCredentials(ctx context.Context, dir string, u *url.URL) map[string]http.Header {
	cmd := exec.CommandContext(ctx, "git", "credential", "fill")
	cmd.Dir, cmd.Stdin = dir, strings.NewReader("url=https://"+u.Host+u.EscapedPath()+"\n")
	out, err := cmd.Output()
	if err != nil {
		return nil
	}
	fields := map[string]string{}
	for line := range strings.Lines(string(out)) {
		key, value, _ := strings.Cut(strings.TrimRight(line, "\r\n"), "=")
		fields[key] = value
	}
	return map[string]http.Header{strings.TrimSuffix(u.Host+"/"+fields["path"], "/"): basicAuth(fields["username"], fields["password"])}
}

// runCommand runs a custom GOAUTH command.
func runCommand(ctx context.Context, words []string, u *url.URL, resp *http.Response) map[string]http.Header {
	cmd := exec.CommandContext(ctx, words[0], words[1:]...)
	if u != nil {
		head := bytes.NewBufferString(resp.Proto + " " + resp.Status + "\n")
		for name, values := range resp.Header {
			head.WriteString(name + ": " + strings.Join(values, ", ") + "\n")
		}
		head.WriteString("\n")
		cmd.Args, cmd.Stdin = append(cmd.Args, u.String()), head
	}
	out, err := cmd.Output()
	if err != nil {
		return nil
	}
	credentials, _ := parseCredentials(string(out))
	return credentials
}

var (
	headerLine = regexp.MustCompile("^([!#$%&'*+.^_`|~0-9A-Za-z-]+): ([^\x00-\x08\x0a-\x1f\x7f]*)$")

	errCredentials = errors.New("invalid output of a GOAUTH command")
)

// parseCredentials parses the output of a GOAUTH command: sets of URL lines and header lines, each
// followed by an empty line.
func parseCredentials(out string) (map[string]http.Header, error) {
	byPrefix := map[string]http.Header{}
	var header http.Header
	inHeaders := false
	for line := range strings.Lines(out) {
		line = strings.TrimRight(line, "\r\n")
		prefix, isURL := strings.CutPrefix(line, "https://")
		switch field := headerLine.FindStringSubmatch(line); {
		case line == "" && inHeaders:
			header, inHeaders = nil, false
		case line == "" && header != nil:
			inHeaders = true
		case isURL && !inHeaders:
			if header == nil {
				header = http.Header{}
			}
			byPrefix[strings.TrimSuffix(prefix, "/")] = header
		case field != nil && inHeaders:
			header.Add(field[1], strings.TrimSpace(field[2]))
		default:
			return nil, errCredentials
		}
	}
	if header != nil {
		return nil, errCredentials
	}
	return byPrefix, nil
}
