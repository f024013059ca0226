package catalog

import (
	"cmp"
	"encoding/base64"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/config/patterns"
)

// Page sizes.
const (
	DefaultPageSize = 100
	MaxPageSize     = 5000 // each page reads all versions of its first module, which may have thousands
)

const (
	maxToken   = 8 << 10
	maxPattern = 8 << 10
)

// VersionsToken is the kind of the page tokens of ListVersions. Their fields are the module path and
// the version after which a page starts.
const VersionsToken = "versions"

// ErrToken is the InvalidArgument error for a page token that the query did not return.
var ErrToken = status.Error(codes.InvalidArgument, "invalid page_token: pass the next_page_token of the previous page unchanged")

// PageSize returns the size of a page. Requests above MaxPageSize are reduced to it.
func PageSize(requested uint32) int {
	return cmp.Or(int(min(requested, MaxPageSize)), DefaultPageSize)
}

// Token returns the page token for a position in a kind of query. The fields must not contain NUL,
// and clients can read them.
func Token(kind string, fields ...string) string {
	return base64.RawURLEncoding.EncodeToString([]byte(kind + "\x00" + strings.Join(fields, "\x00")))
}

// ParseToken returns the n fields of a token of the given kind, or ErrToken. An empty token has n
// empty fields.
func ParseToken(token, kind string, n int) ([]string, error) {
	if token == "" {
		return make([]string, n), nil
	}
	if len(token) > maxToken {
		return nil, ErrToken
	}
	data, err := base64.RawURLEncoding.DecodeString(token)
	fields := strings.Split(string(data), "\x00")
	if err != nil || len(fields) != n+1 || fields[0] != kind {
		return nil, ErrToken
	}
	return fields[1:], nil
}

// Pattern returns the normalized form of a request's patterns, "*" if there are none, or an
// InvalidArgument error.
func Pattern(text string) (string, error) {
	if len(text) > maxPattern {
		return "", status.Errorf(codes.InvalidArgument, "pattern is longer than %d bytes", maxPattern)
	}
	list, err := patterns.Parse(text)
	if err != nil {
		return "", status.Errorf(codes.InvalidArgument, "invalid pattern: %v", err)
	}
	return cmp.Or(list, "*"), nil
}
