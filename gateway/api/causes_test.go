package api_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/config/patterns"
)

func TestOnlyAnAdminWhoReadsEverythingSeesTheErrorOfARulesFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "rules.yaml")
		write := func(modules string) {
			if err := os.WriteFile(file, []byte("rules: [{modules: "+modules+", deny: Retired.}]"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("corp.example/merger")
		e, err := engine.New(engine.Config{File: file})
		if err != nil {
			t.Fatal(err)
		}
		write("corp.example/merger/...")
		for i := 0; i < 10 && e.Status().GetError() == ""; i++ {
			time.Sleep(time.Second)
		}
		for exclude, want := range map[string]bool{"": true, "corp.example": false} {
			ctx := viewer.NewContext(t.Context(), viewer.Viewer{Admin: true, Read: []patterns.Set{{Include: "*", Exclude: exclude}}})
			if got := (&api.Client{Policy: e}).Decisions(ctx, "", 0).GetRules().GetError(); got == "" || strings.Contains(got, "merger") != want {
				t.Errorf("excluding %q: got %q", exclude, got)
			}
		}
	})
}
