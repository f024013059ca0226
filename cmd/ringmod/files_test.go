package main

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// generatedFile runs 'ringmod files' and returns the contents of the named output file.
func generatedFile(t *testing.T, name string) string {
	t.Helper()
	dir := t.TempDir()
	if status := run(t.Context(), []string{"files", dir}, io.Discard, os.Stderr); status != 0 {
		t.Fatalf("exit status %d", status)
	}
	text, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Each setting must be commented out, and 'ringmod serve' must accept its own settings once they
// are uncommented.
func TestSampleConfigContainsEachServerSettingOnce(t *testing.T) {
	t.Parallel()
	text := generatedFile(t, "config.yaml")
	if active := regexp.MustCompile(`(?m)^[^#\n].*`).FindString(text); active != "" {
		t.Errorf("line is not commented out: %s", active)
	}
	for _, cmd := range rootCommand().Commands() {
		if cmd.Name() == "dev" || cmd.Flags().Lookup("config") == nil {
			continue
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Name != "help" && f.Name != "config" && strings.Count(text, "\n#"+f.Name+":") != 1 {
				t.Errorf("setting %s of 'ringmod %s' does not appear exactly once", f.Name, cmd.Name())
			}
		})
	}
	file := filepath.Join(t.TempDir(), "config.yaml")
	text, _, _ = strings.Cut(text, "#view-from:") // drop the gateway-only settings, which 'ringmod serve' rejects
	set := regexp.MustCompile(`(?m)^#([a-z-]+:)`).ReplaceAllString(text, "$1")
	if err := os.WriteFile(file, []byte(set), 0o600); err != nil {
		t.Fatal(err)
	}
	if o, err := serveOptions(t, "--upstream", "off", "--config", file); err != nil || o.HTTPAddr != "127.0.0.1:8080" {
		t.Errorf("with every key set to its default: %v\n%s", err, set)
	}
}

func TestManPagesListVisibleCommandsAndAllFlagsOfServe(t *testing.T) {
	t.Parallel()
	rootPage, serve := generatedFile(t, "man/ringmod.1"), generatedFile(t, "man/ringmod-serve.1")
	for _, cmd := range rootCommand().Commands() {
		if !cmd.Hidden && !strings.Contains(rootPage, `ringmod\-`+cmd.Name()+" (1)") {
			t.Errorf("ringmod(1) does not name %s", cmd.Name())
		}
	}
	serveCommand().Flags().VisitAll(func(f *pflag.Flag) {
		if !strings.Contains(serve, "\n.B "+escapeRoff("--"+f.Name)) {
			t.Errorf("ringmod-serve(1) does not have --%s", f.Name)
		}
	})
}

func TestCompletionDescriptionsHaveNoBackquotes(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	if status := run(t.Context(), []string{"__complete", "serve", "--http"}, &out, io.Discard); status != 0 {
		t.Fatalf("exit status %d", status)
	}
	if want := "--http-addr\tlisten address for the GOPROXY protocol"; !strings.Contains(out.String(), want) {
		t.Errorf("no %q in %s", want, &out)
	}
}
