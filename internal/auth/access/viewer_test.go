package access_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/auth/access"
)

func TestAdminGrantDoesNotWidenReadOrPublishAccess(t *testing.T) {
	t.Parallel()
	for line, admin := range map[string]bool{
		"ops TOKEN a.example admin":                   true,
		"ops TOKEN a.example admin publish=a.example": true,
		"ops TOKEN a.example publish=a.example admin": true,
		"ops TOKEN a.example admin # until May":       true,
		"ops TOKEN a.example # admin":                 false,
		"admin TOKEN a.example":                       false,
		"ops TOKEN a.example,admin*,b.example/admin":  false,
	} {
		l, err := access.New(access.Config{File: write(t, strings.Replace(line, "TOKEN", ciToken, 1)+"\nanyone - public.example\n", 0o600)})
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		v := l.Viewer(t.Context(), basic(ciToken))
		if v.Admin != admin || v.Name != strings.Fields(line)[0] || !v.CanRead("a.example/m") || !v.CanRead("public.example/m") || v.CanRead("b.example/m") {
			t.Errorf("%s: got %+v", line, v)
		}
		if l.Judge(t.Context(), basic(ciToken), "b.example/m").Allowed || l.MayPublish(t.Context(), basic(ciToken), "a.example/m").Allowed != strings.Contains(line, "publish=") {
			t.Errorf("%s: read or publish access changed", line)
		}
		for _, h := range []http.Header{{}, basic("wrong")} {
			if v, verdict := l.Identify(t.Context(), h); verdict.Unknown != (len(h) > 0) || v.Admin || v.Name != "" || v.CanRead("a.example/m") || !v.CanRead("public.example/m") {
				t.Errorf("%s: got %+v without a known token", line, v)
			}
		}
	}
}

func TestMalformedOrDuplicateAdminAndPublishGrantsAreRejected(t *testing.T) {
	t.Parallel()
	for _, line := range []string{
		"anyone - * admin", "ops TOKEN admin", "ops TOKEN admin *", "ops TOKEN *,admin", "ops TOKEN * admin=false",
		"ops TOKEN * admin admin", "ops TOKEN * publish=a.example publish=b.example",
	} {
		if _, err := access.New(access.Config{File: write(t, strings.Replace(line, "TOKEN", ciToken, 1), 0o600)}); err == nil || strings.Contains(err.Error(), ciToken) {
			t.Errorf("%s: got %v, want an error without the token", line, err)
		}
	}
}
