package direct

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"runtime"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/target"
)

const helperTimeout = 10 * time.Second

// writeLogins writes the netrc file for a module without a --credentials entry. It holds the
// operator's netrc entries and, for a private module, any login from a git credential helper. The
// go command would call helpers only after a denial, but GitLab responds to an anonymous request
// for a subgroup by naming the wrong repository instead of denying it.
func (d *Direct) writeLogins(ctx context.Context, t target.Target, v *visit, useHelpers bool) error {
	data, _ := textfile.Netrc.ReadFile(d.cfg.Netrc) // the file may be missing
	machines := netrc.Parse(data)
	host, _, _ := strings.Cut(t.Path, "/")
	_, v.hasLogin = machines.For(&url.URL{Scheme: "https", Host: host})
	if !v.hasLogin && useHelpers && privacy.Patterns(d.cfg.Private).Match(t.Path) {
		var m netrc.Machine
		if m, v.hasLogin = d.credentialFill(ctx, t, v, host); v.hasLogin {
			machines = append(machines, m)
		}
	}
	var text strings.Builder
	for _, m := range machines {
		if !strings.ContainsAny(m.Login+m.Password, " \t") { // the go command cannot parse values with whitespace
			fmt.Fprintf(&text, "machine %s login %s password %s\n", m.Name, m.Login, m.Password)
		}
		v.addSecret(m.Login, m.Password)
	}
	if text.Len() == 0 {
		return nil
	}
	v.env = append(v.env, "NETRC="+v.file("netrc"))
	return v.write("netrc", text.String())
}

// credentialFill gets the login for host from git's credential helpers.
func (d *Direct) credentialFill(ctx context.Context, t target.Target, v *visit, host string) (m netrc.Machine, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, helperTimeout)
	defer cancel()
	_, path, _ := strings.Cut(t.Path, "/")
	var out strings.Builder
	_, err := d.pipe(ctx, t, command{
		program: "git", args: []string{"credential", "fill"}, env: d.environ(v), stdout: &out, limit: maxStderr, limitErr: errOutputTooLarge,
		stdin: strings.NewReader("protocol=https\nhost=" + host + "\npath=" + path + "\n\n"),
	})
	m.Name = host
	for line := range strings.Lines(out.String()) {
		switch key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "="); key {
		case "username":
			m.Login = value
		case "password":
			m.Password = value
		}
	}
	return m, err == nil && m.Login != "" && m.Password != ""
}

// decodeNetrc gives git a plain copy of the netrc file if git cannot read the original, such as one
// with a byte-order mark or in UTF-16. On Windows it always makes a copy.
func (v *visit) decodeNetrc(file string) error {
	data, err := textfile.Netrc.ReadFile(file)
	if file == "" || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	text := textfile.Decode(data)
	if err != nil || bytes.Equal(text, data) && runtime.GOOS != "windows" {
		return err
	}
	v.env = append(v.env, "HOME="+v.dir)
	return v.write(".netrc", string(text))
}
