package direct

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
)

// untrusted matches the messages of TLS libraries about certificates.
var untrusted = anyOf(`(?i)certificate|\bCA ?(cert|file|path)|trust anchor`)

// withFewCAs calls run with a git configuration that leaves only the CA bundle, and again without it if a host
// needs the system's CA directory. Git with GnuTLS, as on Debian, parses that whole directory for each
// connection, which takes most of the CPU time of a listing. The operator's configuration takes precedence.
func (d *Direct) withFewCAs(host, url string, run func(config string) error) error {
	empty := filepath.Join(d.publicAccess.home, "no-cas")
	applies := runtime.GOOS == "linux" && strings.HasPrefix(url, "https://") && !d.needsCADir.Contains(host)
	if !applies || os.MkdirAll(empty, 0o700) != nil {
		return run("")
	}
	err := run("[http]\n\tsslCAPath = " + quoteGit(empty) + "\n")
	e, failed := errors.AsType[*hostError](err)
	if !failed || !untrusted.MatchString(e.output) {
		return err
	}
	if err = run(""); err == nil {
		d.needsCADir.Add(host, true)
	}
	return err
}
