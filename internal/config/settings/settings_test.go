package settings_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/spf13/pflag"

	"github.com/ringmod/ringmod/internal/config/settings"
)

type testFlags struct {
	*pflag.FlagSet

	region, auth, upstream, reason, config string
	replicas                               int
	rate                                   float64
	offline                                bool
	timeout                                time.Duration
	join, sumdb, since                     []string
}

func newTestFlags() *testFlags {
	f := &testFlags{FlagSet: pflag.NewFlagSet("test", pflag.ContinueOnError), sumdb: []string{"sum.golang.org"}}
	f.StringVar(&f.region, "region", "default", "")
	f.Var(settings.Path(&f.auth), "auth-file", "")
	f.Var(settings.Lines(&f.upstream), "upstream", "")
	f.Var(settings.Text(&f.reason), "reason", "")
	f.Var(settings.Path(&f.config), "config", "")
	f.IntVar(&f.replicas, "replicas", 2, "")
	f.Float64Var(&f.rate, "host-rate", 500, "")
	f.BoolVar(&f.offline, "offline", false, "")
	f.DurationVar(&f.timeout, "timeout", 10*time.Second, "")
	f.Var(settings.Words(&f.join), "join", "")
	f.Var(settings.Items(&f.sumdb), "sumdb", "")
	f.StringArrayVar(&f.since, "since", nil, "")
	settings.Lenient(f.FlagSet)
	return f
}

func (f *testFlags) text(name string) string { return f.Lookup(name).Value.String() }

func writeConfig(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "ringmod.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// sources maps each source of settings to a function that sets a flag through it.
var sources = map[string]func(t *testing.T, f *testFlags, flag, text string) error{
	"flag": func(_ *testing.T, f *testFlags, flag, text string) error {
		return f.Parse([]string{"--" + flag + "=" + text})
	},
	"variable": func(_ *testing.T, f *testFlags, flag, text string) error {
		_, err := settings.Complete(f.FlagSet, nil, []string{settings.Variable(flag) + "=" + text})
		return err
	},
	"file": func(t *testing.T, f *testFlags, flag, text string) error {
		t.Helper()
		quoted := `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`, "\r", `\r`, "\t", `\t`).Replace(text) + `"`
		f.config = writeConfig(t, flag+": "+quoted+"\n")
		_, err := settings.Complete(f.FlagSet, nil, nil)
		return err
	},
}

func TestFlagsVariablesAndConfigFilesAcceptTheSameValueSpellings(t *testing.T) {
	t.Parallel()
	home, err := os.UserHomeDir()
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		flag, want string
		forms      []string
	}{
		{"region", "eu", []string{"eu", " eu", "eu ", "eu\r", "eu\n", `"eu"`, "'eu'", ` "eu" `, "“eu”", "eu\u00a0", "\ufeffeu"}},
		{"replicas", "3", []string{"3", " 3 ", `"3"`, "3\r"}},
		{"host-rate", "0.5", []string{"0.5", "'0.5'", "0.5\n"}},
		{"offline", "true", []string{"true", "True", "yes", "YES", "on", "y", "1", `"true "`}},
		{"offline", "false", []string{"false", "no", "No", "off", "n", "0", " no\r"}},
		{"timeout", "1m0s", []string{"60s", "60", `"60"`, "60 s", "1m", "1 min", "1min", "1 minute", "60 seconds", "60sec", ".5 min 30000ms"}},
		{"timeout", "336h0m0s", []string{"14d", "14 days", "2w", "13d24h", "1 week 7D"}},
		{"timeout", "1h30m0s", []string{"1h30m", "1 h 30 min", "1hour 30minutes", "90m", "5400"}},
		{"auth-file", "/etc/tokens", []string{"/etc/tokens", "/etc/tokens ", `"/etc/tokens"`, "/etc/tokens\r"}},
		{"auth-file", filepath.Join(home, "tokens"), []string{"~/tokens", `"~/tokens"`, " ~/tokens\n", `~\tokens`}},
		{"join", "[a:1,b:2]", []string{"a:1,b:2", "a:1, b:2", "a:1 b:2", "a:1\nb:2\n", "a:1;b:2", `"a:1","b:2"`, `"a:1, b:2"`, "a:1,,b:2,", "a:1\r\nb:2\r\n"}},
		{"sumdb", "[off]", []string{"off", " off", `"off"`, "off\r"}},
		{"sumdb", "[sum.golang.org https://a.test/x,b+1+k]", []string{"sum.golang.org https://a.test/x,b+1+k", "sum.golang.org https://a.test/x\nb+1+k\n"}},
		{"upstream", "https://a.test,direct", []string{"https://a.test,direct", "https://a.test\ndirect\n", `"https://a.test,direct"`, "https://a.test\r\ndirect"}},
	} {
		for _, form := range test.forms {
			for source, set := range sources {
				f := newTestFlags()
				if err := set(t, f, test.flag, form); err != nil || f.text(test.flag) != test.want {
					t.Errorf("--%s %q by %s: got %q, %v, want %q", test.flag, form, source, f.text(test.flag), err, test.want)
				}
			}
		}
	}
}

func TestTextFlagIsStoredVerbatim(t *testing.T) {
	t.Parallel()
	for _, text := range []string{`"do not use"`, " a\nb ", ""} {
		f := newTestFlags()
		if err := f.Parse([]string{"--reason", text}); err != nil || f.reason != text {
			t.Errorf("%q: got %q, %v", text, f.reason, err)
		}
	}
}

func TestEmptyVariableOrKeyKeepsTheDefault(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"region", "auth-file", "upstream", "replicas", "host-rate", "offline", "timeout", "join", "sumdb", "since"} {
		want := newTestFlags().text(flag)
		for _, empty := range []string{"", " ", `""`, "''", "\r", "\n"} {
			f := newTestFlags()
			if _, err := settings.Complete(f.FlagSet, nil, []string{settings.Variable(flag) + "=" + empty}); err != nil || f.text(flag) != want || f.Changed(flag) {
				t.Errorf("%s=%q: got %q, %v, want the default %q", settings.Variable(flag), empty, f.text(flag), err, want)
			}
		}
		for _, empty := range []string{"", "~", "null", `""`, "[]", "# nothing", `[""]`} {
			f := newTestFlags()
			f.config = writeConfig(t, flag+": "+empty+"\n")
			if _, err := settings.Complete(f.FlagSet, nil, nil); err != nil || f.text(flag) != want || f.Changed(flag) {
				t.Errorf("%s: %s: got %q, %v, want the default %q", flag, empty, f.text(flag), err, want)
			}
		}
	}
}

// The cases also check that neither an empty variable nor a RINGMOD_DEFAULT_ variable overrides the
// file.
func TestFlagOverridesVariableAndVariableOverridesFile(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		args, env []string
		want      string
	}{
		{nil, nil, "file"},
		{nil, []string{"RINGMOD_REGION="}, "file"},
		{nil, []string{"RINGMOD_REGION=variable"}, "variable"},
		{[]string{"--region=flag"}, []string{"RINGMOD_REGION=variable"}, "flag"},
		{nil, []string{"RINGMOD_DEFAULT_REGION=unit"}, "file"},
	} {
		f := newTestFlags()
		f.config = writeConfig(t, "region: file\n")
		if err := f.Parse(test.args); err != nil {
			t.Fatal(err)
		}
		if _, err := settings.Complete(f.FlagSet, nil, test.env); err != nil || f.region != test.want {
			t.Errorf("%q, %q: got %q, %v, want %q", test.args, test.env, f.region, err, test.want)
		}
	}
}

func TestDefaultVariablesApplyToUnsetFlags(t *testing.T) {
	t.Parallel()
	file := writeConfig(t, "replicas: 3\n")
	for _, test := range []struct{ config, replicas string }{{file, "3"}, {file + ".missing", "2"}} {
		f := newTestFlags()
		origins, err := settings.Complete(f.FlagSet, []string{"data-dir"}, []string{
			"RINGMOD_DEFAULT_CONFIG=" + test.config, "RINGMOD_DEFAULT_REGION=unit", "RINGMOD_DEFAULT_DATA_DIR=/x", "RINGMOD_DEFAULT_NAME=x",
		})
		if err != nil || f.region != "unit" || f.text("replicas") != test.replicas {
			t.Errorf("%s: region %q, replicas %s, %v", test.config, f.region, f.text("replicas"), err)
		}
		if want := []string{"RINGMOD_DEFAULT_NAME"}; !slices.Equal(origins.Unknown, want) {
			t.Errorf("unknown variables: got %q, want %q", origins.Unknown, want)
		}
	}
	_, err := settings.Complete(newTestFlags().FlagSet, nil, []string{"RINGMOD_DEFAULT_REGIN=eu"})
	if err == nil || !strings.Contains(err.Error(), "did you mean RINGMOD_DEFAULT_REGION?") {
		t.Errorf("a misspelt default: %v", err)
	}
}

func TestConfigFileAcceptsCommonEncodingsAndYAMLStyles(t *testing.T) {
	t.Parallel()
	var utf16Text []byte
	for _, unit := range utf16.Encode([]rune("\ufeffjoin: a:1, b:2\r\nreplicas: 3\r\n")) {
		utf16Text = append(utf16Text, byte(unit), byte(unit>>8))
	}
	for name, text := range map[string]string{
		"flow sequence":            "join: [a:1, b:2]\nreplicas: 3\n",
		"block sequence":           "join:\n- a:1\n- b:2\nreplicas: 3\n",
		"a block":                  "join: |\n  a:1\n  b:2\nreplicas: 3\n",
		"a folded block":           "join: >\n  a:1\n  b:2\nreplicas: 3\n",
		"JSON":                     `{"join": ["a:1", "b:2"], "replicas": "3"}`,
		"byte order mark and CRLF": "\ufeffjoin: a:1 b:2\r\nreplicas: 3\r\n",
		"UTF-16":                   string(utf16Text),
		"old Mac line ends":        "join: a:1 b:2\rreplicas: 3\r",
		"document markers":         "---\njoin: a:1,b:2\nreplicas: 3\n---\n",
		"an alias":                 "join: a:1,b:2\nreplicas: &n 3\nhost-rate: *n\n",
		"another command's key":    "join: a:1,b:2\nreplicas: 3\nhttp-addr: :8080\n",
		"no final newline":         "join: a:1,b:2\nreplicas: 3 # as ever",
	} {
		f := newTestFlags()
		f.config = writeConfig(t, text)
		if _, err := settings.Complete(f.FlagSet, []string{"http-addr"}, nil); err != nil || f.text("join") != "[a:1,b:2]" || f.replicas != 3 {
			t.Errorf("%s: got %s and %d, %v", name, f.text("join"), f.replicas, err)
		}
	}
}

func TestInvalidSettingIsExplainedInOneLine(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ env, file, want string }{
		{env: "RINGMOD_AUTH_FILES=x", want: "RINGMOD_AUTH_FILES: did you mean RINGMOD_AUTH_FILE?"},
		{env: "RINGMOD_UPSTREM=x", want: "did you mean RINGMOD_UPSTREAM?"},
		{env: "RINGMOD_JION=x", want: "did you mean RINGMOD_JOIN?"},
		{env: "ringmod_auth_file=x", want: "did you mean RINGMOD_AUTH_FILE?"},
		{env: "RINGMOD_AUTH-FILE=x", want: "did you mean RINGMOD_AUTH_FILE?"},
		{env: "RINGMOD_OFFLINE=perhaps", want: `RINGMOD_OFFLINE: "perhaps": must be true or false`},
		{env: "RINGMOD_REPLICAS=two", want: `RINGMOD_REPLICAS: "two": must be a number`},
		{env: "RINGMOD_REPLICAS=0.5", want: `RINGMOD_REPLICAS: "0.5": must be an integer`},
		{env: "RINGMOD_TIMEOUT=999999d", want: "too long"},
		{env: "RINGMOD_TIMEOUT=soon", want: "must be a duration such as 60s"},
		{env: "RINGMOD_REGION=eu\nus", want: "RINGMOD_REGION: must be a single value"},
		{env: "RINGMOD_AUTH_FILE=$HOME/tokens", want: "full path"},
		{env: "RINGMOD_AUTH_FILE=%APPDATA%\\tokens", want: "full path"},
		{env: "RINGMOD_AUTH_FILE=~me/tokens", want: "full path"},
		{file: "region: eu\nhtp-rate: 5\nhost-rte: 5\n", want: `line 2: unknown key "htp-rate"`},
		{file: "host_rate: 5\n", want: `line 1: unknown key "host_rate": did you mean host-rate?`},
		{file: "RINGMOD_HOST_RATE: 5\n", want: "did you mean host-rate?"},
		{file: "rate: 5\n", want: `unknown key "rate": did you mean host-rate?`},
		{file: "data-dri: /x\n", want: `unknown key "data-dri": did you mean data-dir?`}, // another command's flag
		{file: "config: x\n", want: `unknown key "config"; keys are flag names`},
		{file: "region: eu\nregion: us\n", want: "line 2: duplicate of the key in line 1"},
		{file: "region: [eu, us]\n", want: "line 1: region: must be a single value"},
		{file: "region: {eu: us}\n", want: "line 1: region: must be a value or a list of values"},
		{file: "offline: perhaps\n", want: `line 1: offline: "perhaps": must be true or false`},
		{file: "region=eu\n", want: "line 1: expected KEY: VALUE"},
		{file: "region:eu\n", want: "line 1: expected KEY: VALUE"},
		{file: "region: eu\nupstream:https://a.test\n", want: "line 2: could not find expected ':'"},
		{file: "join:\n\t- a:1\n", want: "line 2: "},
		{file: "region: eu # f\xfcr alle\n", want: "UTF-8 octet"},
		{file: "region: eu\n---\noffline: true\n", want: "second YAML document"},
		{file: "- region\n", want: "expected KEY: VALUE"},
	} {
		f := newTestFlags()
		var environ []string
		if f.config = ""; test.file != "" {
			f.config = writeConfig(t, test.file)
		} else {
			environ = []string{test.env}
		}
		if _, err := settings.Complete(f.FlagSet, []string{"data-dir"}, environ); err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%q: got %v, want one line with %q", test.env+test.file, err, test.want)
		}
	}
}

func TestKubernetesAndUnrelatedVariablesAreNotErrors(t *testing.T) {
	t.Parallel()
	kubernetes := []string{
		"RINGMOD_PORT=tcp://10.0.0.1:8080", "RINGMOD_SERVICE_HOST=10.0.0.1", "RINGMOD_SERVICE_PORT=8080", "RINGMOD_SERVICE_PORT_HTTP=8080", "RINGMOD_PORT_8080_TCP=tcp://10.0.0.1:8080",
		"RINGMOD_PORT_8080_TCP_PROTO=tcp", "RINGMOD_PORT_8080_TCP_PORT=8080", "RINGMOD_PORT_8080_TCP_ADDR=10.0.0.1", "RINGMOD_GATEWAY_SERVICE_HOST=10.0.0.1", "RINGMOD_GATEWAY_PORT=tcp://10.0.0.1:8080",
	}
	f := newTestFlags()
	environ := slices.Concat(kubernetes, []string{"PATH=/bin", "RINGMOD_DATA_DIR=/x", "RINGMOD_IMAGE=ringmod:1", "RINGMOD_DATADIR=/x", "RINGMOD_AUTH_FILES="})
	origins, err := settings.Complete(f.FlagSet, []string{"data-dir"}, environ)
	want := []string{"RINGMOD_DATADIR: did you mean RINGMOD_DATA_DIR?", "RINGMOD_IMAGE"}
	if err != nil || !slices.Equal(origins.Unknown, want) {
		t.Errorf("unknown variables: got %q, %v, want %q", origins.Unknown, err, want)
	}
}

func TestErrorNamesTheVariableOrFileLineThatSetAFlag(t *testing.T) {
	t.Parallel()
	f := newTestFlags()
	f.config = writeConfig(t, "replicas: 3\nregion: eu west\n")
	if err := f.Parse([]string{"--timeout=1s"}); err != nil {
		t.Fatal(err)
	}
	origins, err := settings.Complete(f.FlagSet, nil, []string{"RINGMOD_OFFLINE=true"})
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		"--region is bad":             "--region is bad (--region comes from " + f.config + ", line 2)",
		"--offline, --timeout: bad":   "--offline, --timeout: bad (--offline comes from RINGMOD_OFFLINE)",
		"--timeout is bad, --timeout": "--timeout is bad, --timeout",
	} {
		if got := origins.Explain(&os.PathError{Op: "", Path: "", Err: textError(text)}); !strings.Contains(got.Error(), want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if origins.Explain(nil) != nil {
		t.Error("Explain(nil) returned an error")
	}
}

type textError string

func (e textError) Error() string { return string(e) }

// Data may already be stored in a directory whose name contains quotes, spaces, $ or ~.
func TestExistingPathIsUsedVerbatim(t *testing.T) {
	t.Parallel()
	for _, name := range []string{`"cache"`, "cache ", "$HOME", "~cache"} {
		dir := filepath.Join(t.TempDir(), name)
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		var path string
		if err := settings.Path(&path).Set(dir); err != nil || path != dir {
			t.Errorf("%q: got %q, %v", dir, path, err)
		}
	}
}

// FuzzComplete checks that Complete neither panics nor returns an empty error message, and that
// Clean is idempotent except for nested quotes.
func FuzzComplete(f *testing.F) {
	for _, seed := range []string{"region: eu\n", "join: [a:1, b:2]\n", "a: &a [*a]\n", "---\n---\n", "<<: {region: eu}\n", "\xff\xfer\x00", "? [a]\n: b\n", "region: !!binary eA==\n", "%YAML 1.1\n---\nregion: eu"} {
		f.Add(seed, " eu ")
	}
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, text, value string) {
		flags := newTestFlags()
		file, err := os.CreateTemp(dir, "*.yaml")
		if err != nil {
			t.Fatal(err)
		}
		defer os.Remove(file.Name())
		defer file.Close()
		if _, err := file.WriteString(text); err != nil {
			t.Fatal(err)
		}
		flags.config = file.Name()
		if _, err := settings.Complete(flags.FlagSet, nil, []string{"RINGMOD_REGION=" + value, "RINGMOD_JOIN=" + value, "RINGMOD_TIMEOUT=" + value}); err != nil && strings.TrimSpace(err.Error()) == "" {
			t.Errorf("%q, %q: empty error message", text, value)
		}
		if got := settings.Clean(value); settings.Clean(got) != got && !strings.ContainsAny(got, "\"'`“”„«»") {
			t.Errorf("Clean(%q) = %q, but cleaning it again gives %q", value, got, settings.Clean(got))
		}
	})
}

// The Windows shells, cmd and PowerShell, pass ~ and globs to the program unexpanded.
func TestTildeAndGlobsAreExpandedInFileArguments(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("USERPROFILE", home)
	a, b := filepath.Join(home, "a [1].tar"), filepath.Join(home, "b.tar")
	for _, file := range []string{a, b} {
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	got := settings.Files([]string{"-", "~/*.tar", a, "~", filepath.Join(home, "*.zip"), "golang.org/x/mod@latest"})
	if want := []string{"-", a, b, a, home, filepath.Join(home, "*.zip"), "golang.org/x/mod@latest"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
