package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/config/settings"
)

func readDeployFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../deploy", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// readUnit returns the arguments, environment and stop timeout (from SIGTERM to SIGKILL) of a
// systemd unit.
func readUnit(t *testing.T, name string) (args, environ []string, grace time.Duration) {
	t.Helper()
	for line := range strings.Lines(readDeployFile(t, "systemd/"+name+".service")) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), "="); key {
		case "ExecStart":
			args = strings.Fields(value)[1:]
		case "TimeoutStopSec":
			seconds, _ := strconv.Atoi(value)
			grace = time.Duration(seconds) * time.Second
		case "Environment":
			environ = append(environ, value)
		}
	}
	return args, environ, grace
}

func TestSystemdUnitsHaveValidSettingsAndStopTimeouts(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"ringmod", "ringmod-node", "ringmod-gateway"} {
		args, environ, grace := readUnit(t, name)
		o := &options{Options: config.Options{Roles: config.Roles{Node: args[0] != "gateway", Gateway: args[0] != "node"}}}
		flags := pflag.NewFlagSet(name, pflag.ContinueOnError)
		o.bind(flags)
		if err := flags.Parse(args[1:]); err != nil || flags.NArg() > 0 {
			t.Errorf("%s: %v, unexpected arguments: %q", name, err, flags.Args())
		}
		if origins, err := settings.Complete(flags, nil, environ); err != nil || len(origins.Unknown) > 0 {
			t.Errorf("%s: %v; variables unknown to 'ringmod %s': %q", name, err, args[0], origins.Unknown)
		}
		want := daemon.StopTime
		if o.Gateway {
			want = daemon.HandoverStopTime
		}
		if grace < want {
			t.Errorf("%s: killed %v after SIGTERM, want %v or more", name, grace, want)
		}
	}
}
