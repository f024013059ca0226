// Package access parses the token file (--auth-file) and matches tokens against module paths.
//
// The same patterns apply to every request that names a module: lists, @latest, queries, version
// files and checksum lookups. The rest of a checksum database is available to any client that may
// read some module. A token is sent as a bearer token, or as the Basic authentication password with
// any user name. Tokens never appear in errors or logs. See docs/guides/access.md for the format.
package access

import (
	"context"
	"crypto/sha256"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/viewer"
)

const (
	lookEvery = time.Second
	maxFile   = 4 << 20 // bytes: some 40,000 tokens
)

// List is a file of tokens. Its methods may be called from any goroutine.
type List struct{ file *reload.File[*table] }

// Open reads a file. Its errors are made for its author.
func Open(file string, log *slog.Logger) (*List, error) {
	f, err := reload.Open(reload.Config[*table]{
		File: file, Max: maxFile, Every: lookEvery, Logger: log,
		Parse: func(data []byte) (*table, error) { return parse(data, reload.ReadableByAll(file)) },
	})
	return &List{f}, err
}

// Verdict is what is to be done with a request.
type Verdict struct {
	Name    string // of the token; "" without one that is known
	Shown   bool   // there was a token
	Unknown bool   // the token is neither empty nor in the list
	Allowed bool   // to read the module
	Open    bool   // no token is needed
}

// Judge decides about a request for a module, path "" for what names none.
func (l *List) Judge(ctx context.Context, h http.Header, path string) Verdict {
	t := l.file.Now(ctx)
	v := Verdict{Open: allows(t.anyone.read, path)}
	v.Allowed = v.Open
	token, shown := tokenOf(h)
	if v.Shown = shown; !shown {
		return v
	}
	if r, ok := t.reader(token); ok {
		v.Name = r.name
		v.Allowed = v.Open || allows(r.read, path)
	} else {
		v.Unknown = token != "" // CI systems leave secrets empty in jobs of forks
	}
	return v
}

// MayPublish is Judge for a request to publish versions of a module: Allowed is about that, and
// Open never set.
func (l *List) MayPublish(ctx context.Context, h http.Header, path string) Verdict {
	token, shown := tokenOf(h)
	r, known := l.file.Now(ctx).reader(token)
	if !shown || !known {
		return Verdict{Shown: shown}
	}
	return Verdict{Name: r.name, Shown: true, Allowed: allows(r.publish, path)}
}

// Viewer returns the permissions of a request: those of the anonymous entry, plus those of its
// token if the token is known.
func (l *List) Viewer(ctx context.Context, h http.Header) viewer.Viewer {
	t := l.file.Now(ctx)
	var v viewer.Viewer
	if token, shown := tokenOf(h); shown {
		if r, known := t.reader(token); known {
			v = viewer.Viewer{Name: r.name, Read: []patterns.Set{r.read}, Admin: r.admin}
		}
	}
	if allows(t.anyone.read, "") {
		v.Read = append(v.Read, t.anyone.read)
	}
	return v
}

// tokenOf returns the token that a request shows.
func tokenOf(h http.Header) (token string, shown bool) {
	if len(h["Authorization"]) == 0 {
		return "", false
	}
	if _, token, ok := (&http.Request{Header: h}).BasicAuth(); ok {
		return strings.TrimSpace(token), true // as a file of one has a newline
	}
	scheme, token, _ := strings.Cut(h["Authorization"][0], " ")
	return strings.TrimSpace(token), strings.EqualFold(scheme, "Bearer")
}

// table is what a file says.
type table struct {
	readers map[[sha256.Size]byte]rule // by the hash of the token, so that no time tells how near a guess is
	anyone  rule
}

// reader returns what a token may read. Clients send quotes that their netrc or env file
// has kept.
func (t *table) reader(token string) (r rule, ok bool) {
	if r, ok = t.readers[sha256.Sum256([]byte(token))]; !ok {
		r, ok = t.readers[sha256.Sum256([]byte(textfile.Unquote(token)))]
	}
	return r, ok
}

// rule is a line of the token file. The zero rule grants nothing.
type rule struct {
	name          string
	read, publish patterns.Set
	admin         bool
}

// allows reports whether s contains a module, or any module if path is empty.
func allows(s patterns.Set, path string) bool {
	if path == "" {
		return s.Include != ""
	}
	return s.Match(path)
}
