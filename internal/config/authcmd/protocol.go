// Package authcmd gets credentials from the commands of a GOAUTH list; see "go help goauth". For a server's
// --upstream-auth, a [Helper] limits each run, and decides which responses run the commands again and how
// often.
package authcmd

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"
)

// word matches an argument of a command. Quotes count only at its start, and nothing is escaped.
var word = regexp.MustCompile(`"[^"]*"|'[^']*'|\S+`)

// Split returns the words of each command in a GOAUTH list. Every command has at least one.
func Split(list string) (commands [][]string, err error) {
	for command := range strings.SplitSeq(list, ";") {
		words := word.FindAllString(command, -1)
		if len(words) == 0 {
			return nil, errors.New("the list has an empty command")
		}
		for i, w := range words {
			if w[0] != '"' && w[0] != '\'' {
				continue
			}
			var closed bool
			if words[i], closed = strings.CutSuffix(w[1:], w[:1]); !closed {
				return nil, errors.New("a quote is not closed; note that a semicolon ends a command even in quotes")
			}
		}
		commands = append(commands, words)
	}
	return commands, nil
}

// Input returns the standard input of a command that runs because of resp.
func Input(resp *http.Response) string {
	var head strings.Builder
	head.WriteString(resp.Proto + " " + resp.Status + "\n")
	for name, values := range resp.Header {
		head.WriteString(name + ": " + strings.Join(values, ", ") + "\n")
	}
	return head.String() + "\n"
}

// GitInput returns the standard input of 'git credential fill' for u.
func GitInput(u *url.URL) io.Reader {
	return strings.NewReader("url=https://" + u.Host + u.EscapedPath() + "\n")
}

// ParseGit is like Parse, for the output of 'git credential fill' for u.
func ParseGit(u *url.URL, out string) map[string]http.Header {
	fields := map[string]string{}
	for line := range strings.Lines(out) {
		key, value, _ := strings.Cut(strings.TrimRight(line, "\r\n"), "=")
		fields[key] = value
	}
	return map[string]http.Header{strings.TrimSuffix(u.Host+"/"+fields["path"], "/"): Basic(fields["username"], fields["password"])}
}

// Basic returns the header for Basic authentication.
func Basic(user, password string) http.Header {
	req := http.Request{Header: http.Header{}}
	req.SetBasicAuth(user, password)
	return req.Header
}

// Prefixes returns the keys of Parse's result that apply to u, longest first.
func Prefixes(u *url.URL) (prefixes []string) {
	for p := u.Host + u.EscapedPath(); p != ""; p = p[:max(0, strings.LastIndexByte(p, '/'))] {
		prefixes = append(prefixes, p)
	}
	return prefixes
}

var (
	headerLine = regexp.MustCompile("^([!#$%&'*+.^_`|~0-9A-Za-z-]+): ([^\x00-\x08\x0a-\x1f\x7f]*)$")

	errFormat = errors.New("its output does not have the format in 'go help goauth'")
)

// Parse parses the output of a GOAUTH command: sets of URL lines and header lines, each
// followed by an empty line. The keys of the result are URLs without "https://".
func Parse(out string) (map[string]http.Header, error) {
	byPrefix := map[string]http.Header{}
	var header http.Header
	inHeaders := false
	for line := range strings.Lines(out) {
		line = strings.TrimRight(line, "\r\n")
		switch field := headerLine.FindStringSubmatch(line); {
		case line == "" && inHeaders:
			header, inHeaders = nil, false
		case line == "":
			inHeaders = true
		case strings.Contains(line, "://") && !inHeaders: // other schemes than HTTPS match no request
			if header == nil {
				header = http.Header{}
			}
			byPrefix[strings.TrimSuffix(strings.TrimPrefix(line, "https://"), "/")] = header
		case field != nil && inHeaders:
			if header != nil { // like the go command, ignore a set without URLs
				header.Add(field[1], strings.TrimSpace(field[2]))
			}
		default:
			return nil, errFormat
		}
	}
	if header != nil || inHeaders {
		return nil, errFormat
	}
	return byPrefix, nil
}
