// Package netrc reads credentials from a netrc file, as the go command and curl do.
package netrc

import (
	"cmp"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"unicode"

	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/config/textfile"
)

// Machine is the login for one host.
type Machine struct {
	Name            string // host, or host:port
	Login, Password string
}

// Machines is what a netrc file says. The first that fits a host counts.
type Machines []Machine

// InHome returns the name of the file in a home folder, as the go command has it.
func InHome(home string) string {
	if runtime.GOOS == "windows" {
		return filepath.Join(home, "_netrc")
	}
	return filepath.Join(home, ".netrc")
}

// Path returns the file that the go command reads: NETRC, or else the one in the home directory.
// It returns "" if there is no home directory.
func Path() string {
	name := os.Getenv("NETRC")
	if home, err := os.UserHomeDir(); err == nil && name == "" {
		return InHome(home)
	}
	return name
}

// Open reads the file at path, and again when it changes: tools that renew tokens write them
// there. A missing file is no error, nor is an empty path.
func Open(path string, log *slog.Logger) (*reload.File[Machines], error) {
	f, err := reload.Open(reload.Config[Machines]{
		File: path, Max: textfile.Netrc.Bytes, Parse: func(data []byte) (Machines, error) { return Parse(data), nil }, Logger: log, Optional: true,
	})
	if err != nil {
		return nil, fmt.Errorf("reading netrc: %w", err)
	}
	return f, nil
}

// Parse follows cmd/go/internal/auth/netrc.go: tokens come in pairs on a line, a machine
// counts once it has login and password, macros end with an empty line, unknown tokens are
// skipped with their value. As there, "default" is not used: a login for every host is not
// meant for a module proxy.
//
// Two forms that the go command misreads are taken as well: values in double quotes, as
// curl has them, and a URL as the name of a machine.
func Parse(data []byte) Machines {
	var machines Machines
	var m Machine
	inMacro := false
	for line := range strings.SplitSeq(string(textfile.Decode(data)), "\n") {
		if inMacro {
			inMacro = line != ""
			continue
		}
		for {
			key, rest := cutToken(line)
			value, rest := cutToken(rest)
			if line = rest; value == "" || key == "default" || strings.HasPrefix(key, "#") {
				break
			}
			switch key {
			case "machine":
				m = Machine{Name: hostOf(value)}
			case "login":
				m.Login = value
			case "password":
				m.Password = value
			case "macdef":
				inMacro = true
			}
			if m.Name != "" && m.Login != "" && m.Password != "" {
				machines = append(machines, m)
				m = Machine{}
			}
		}
	}
	return machines
}

var (
	// quoted is a token in double quotes, where a backslash stands before a character that is
	// meant as it is (lib/netrc.c of curl). A quote that does not enclose the whole token belongs to it.
	quoted  = regexp.MustCompile(`^"((?:\\.|[^"\\])+)"(?:\s|$)`)
	escaped = regexp.MustCompile(`\\.`)
)

// cutToken returns the first token of line and what follows it; "" at the end.
func cutToken(line string) (token, rest string) {
	line = strings.TrimLeftFunc(line, unicode.IsSpace)
	if m := quoted.FindStringSubmatch(line); m != nil {
		return escaped.ReplaceAllStringFunc(m[1], func(s string) string {
			return cmp.Or(map[string]string{`\n`: "\n", `\r`: "\r", `\t`: "\t"}[s], s[1:])
		}), line[len(m[0]):]
	}
	if end := strings.IndexFunc(line, unicode.IsSpace); end >= 0 {
		return line[:end], line[end:]
	}
	return line, ""
}

// hostOf returns the host, with its port, of a name that may be a URL.
func hostOf(name string) string {
	if _, rest, ok := strings.Cut(name, "://"); ok {
		name = rest
	}
	name, _, _ = strings.Cut(name, "/")
	return name
}

// For returns the login for u: that of its host and port, else that of its host.
func (ms Machines) For(u *url.URL) (m Machine, ok bool) {
	port := cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme])
	for _, name := range []string{net.JoinHostPort(u.Hostname(), port), u.Host, u.Hostname()} {
		for _, m := range ms {
			if strings.EqualFold(m.Name, name) {
				return m, true
			}
		}
	}
	return Machine{}, false
}
