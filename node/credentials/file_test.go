package credentials

import (
	"log/slog"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// Every accepted entry must have usable credentials, and errors must not quote values.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		"git.example.com: {token: hunter2}\ngithub.com/acme/x.git: {ssh-key: hunter2}\n",
		"git.example.com/[a/...: {login: hunter2, password: hunter3, host: [a.example, b.example:1]}",
		"? [a]\n: &x {token: *x}\n---\n---\nGit.example.com:\n\ttoken: /hunter2",
		"Git.example.com/...:\n  password: ${hunter2}\n  login: a b",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if strings.Contains(string(data), "file:") {
			t.Skip("reads files")
		}
		r := &reader{file: "c.yaml", private: "git.example.com,github.com/acme", log: slog.New(slog.DiscardHandler)}
		entries, err := r.parse(data)
		for _, e := range entries {
			if e.Password+e.SSHKey == "" || strings.ContainsFunc(e.Password, isInvalidChar) || len(e.Hosts) == 0 {
				t.Errorf("%q: %+v has no usable credentials", data, e)
			}
		}
		var doc map[string]map[string]string
		if err == nil || yaml.Unmarshal(data, &doc) != nil {
			return
		}
		for pattern, fields := range doc {
			for _, value := range fields {
				if strings.Contains(value, "hunter") && !strings.Contains(pattern, value) && strings.Contains(err.Error(), value) {
					t.Errorf("%q: the error quotes a value: %v", data, err)
				}
			}
		}
	})
}
