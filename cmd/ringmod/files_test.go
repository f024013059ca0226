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

// packed returns a file that 'ringmod files' writes.
func packed(t *testing.T, name string) string {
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

// What a package puts at /etc/ringmod/config.yaml has every setting, changes nothing as it is, and is
// understood when all its keys are set to what stands there.
func TestPackedConfigurationHasEverySetting(t *testing.T) {
	t.Parallel()
	text := packed(t, "config.yaml")
	if active := regexp.MustCompile(`(?m)^[^#\n].*`).FindString(text); active != "" {
		t.Errorf("a line counts as it is: %s", active)
	}
	for _, cmd := range rootCommand().Commands() {
		if cmd.Name() == "dev" || cmd.Flags().Lookup("config") == nil {
			continue
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Name != "help" && f.Name != "config" && strings.Count(text, "\n#"+f.Name+":") != 1 {
				t.Errorf("setting %s of 'ringmod %s' is not there once", f.Name, cmd.Name())
			}
		})
	}
	file := filepath.Join(t.TempDir(), "config.yaml")
	text, _, _ = strings.Cut(text, "#view-from:") // which serve does not have
	set := regexp.MustCompile(`(?m)^#([a-z-]+:)`).ReplaceAllString(text, "$1")
	if err := os.WriteFile(file, []byte(set), 0o600); err != nil {
		t.Fatal(err)
	}
	if o, err := started(t, "--upstream", "off", "--config", file); err != nil || o.HTTPAddr != "127.0.0.1:8080" {
		t.Errorf("with every key set to its default: %v\n%s", err, set)
	}
}

func TestManualHasEveryCommandAndFlag(t *testing.T) {
	t.Parallel()
	first, serve := packed(t, "man/ringmod.1"), packed(t, "man/ringmod-serve.1")
	for _, cmd := range rootCommand().Commands() {
		if !cmd.Hidden && !strings.Contains(first, `ringmod\-`+cmd.Name()+" (1)") {
			t.Errorf("ringmod(1) does not name %s", cmd.Name())
		}
	}
	serveCommand().Flags().VisitAll(func(f *pflag.Flag) {
		if !strings.Contains(serve, "\n.B "+roff("--"+f.Name)) {
			t.Errorf("ringmod-serve(1) does not have --%s", f.Name)
		}
	})
}

func TestShellsDescribeFlagsAsHelpDoes(t *testing.T) {
	t.Parallel()
	var shown strings.Builder
	if status := run(t.Context(), []string{"__complete", "serve", "--http"}, &shown, io.Discard); status != 0 {
		t.Fatalf("exit status %d", status)
	}
	if want := "--http-addr\tlisten address for the GOPROXY protocol"; !strings.Contains(shown.String(), want) {
		t.Errorf("no %q in %s", want, &shown)
	}
}
