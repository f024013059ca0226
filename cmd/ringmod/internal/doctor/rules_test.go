package doctor_test

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/doctor"
)

func TestSettingsThatBypassRulesAreReportedOnlyIfTheGatewayHasRules(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := errors.Join(os.MkdirAll(dir+"/cache/download/example.com", 0o700), os.Mkdir(dir+"/vendor", 0o700), os.WriteFile(dir+"/vendor/modules.txt", nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, hasRules := range []bool{false, true} {
		start := func(hasRules bool, fingerprint string) *httptest.Server {
			mux := http.NewServeMux()
			mux.HandleFunc("/-/api/v1/rules/decisions", func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Ringmod-Rules", fingerprint)
				fmt.Fprintf(w, `{"has_rules":%v}`, hasRules)
			})
			mux.Handle("/-/age/7d/sumdb/", http.StripPrefix("/-/age/7d", fakeGateway("", "")))
			mux.Handle("/", fakeGateway("", ""))
			s := httptest.NewServer(mux)
			t.Cleanup(s.Close)
			return s
		}
		s := start(hasRules, "aaaa")
		for _, tt := range []struct {
			env      map[string]string
			bypasses int
		}{
			{map[string]string{"GOPROXY": s.URL + ",direct", "GONOPROXY": "none", "GOMODCACHE": t.TempDir()}, 0},
			{map[string]string{"GOPROXY": s.URL + "/-/age/7d/"}, 0},
			{map[string]string{"GOPROXY": s.URL + "/-/age/7d|direct"}, 1},
			{map[string]string{"GOPROXY": s.URL + "|" + s.URL + "/"}, 0},
			{map[string]string{"GOPROXY": s.URL + "|" + s.URL + "/|direct"}, 1},
			{map[string]string{"GOPROXY": s.URL + "|" + start(hasRules, "bbbb").URL}, 1},
			{map[string]string{"GOPROXY": s.URL + "|" + start(hasRules, "").URL}, 1},
			{map[string]string{"GOPROXY": s.URL + "|" + start(false, "").URL}, 1},
			{map[string]string{"GOPROXY": "file:///modules," + s.URL}, 1},
			{map[string]string{"GONOPROXY": "corp.example"}, 1},
			{map[string]string{"GOMOD": filepath.Join(dir, "go.mod")}, 1},
			{map[string]string{"GOMODCACHE": dir}, 1},
		} {
			m := &doctor.Machine{
				GoEnv: map[string]string{"GOPROXY": s.URL}, Getenv: func(string) string { return "" },
				Netrc: filepath.Join(dir, "netrc"), Dial: new(net.Dialer).DialContext, Now: time.Now,
			}
			maps.Copy(m.GoEnv, tt.env)
			found := doctor.Examine(t.Context(), m, "")
			got, want := map[doctor.Verdict]int{doctor.OK: 0, doctor.Note: 0}, map[doctor.Verdict]int{doctor.OK: 0, doctor.Note: 0}
			for _, f := range found {
				if f.Subject == "rules" {
					got[f.Verdict]++
				}
			}
			if hasRules {
				want[doctor.OK], want[doctor.Note] = 1, tt.bypasses
			}
			if !maps.Equal(got, want) || found[0].Verdict != doctor.OK {
				t.Errorf("rules %v, %v: got %v", hasRules, tt.env, found)
			}
		}
	}
}
