package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"go/doc"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/ringmod/ringmod/internal/health"
	"github.com/ringmod/ringmod/internal/health/healthtest"
)

const repository = "../.."

// pages returns the text of all pages of the repository by their paths in it.
func pages(t *testing.T) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "deploy/*.md"} {
		files, err := filepath.Glob(filepath.Join(repository, pattern))
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			name, _ := filepath.Rel(repository, file)
			all[filepath.ToSlash(name)] = string(text)
		}
	}
	return all
}

// goFiles calls visit with each Go file of the repository whose name ends like that.
func goFiles(t *testing.T, suffix string, visit func(name, text string)) {
	t.Helper()
	err := filepath.WalkDir(repository, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && name != repository && strings.HasPrefix(entry.Name(), ".") {
			return filepath.SkipDir
		}
		if !strings.HasSuffix(name, suffix) {
			return nil
		}
		text, err := os.ReadFile(name)
		name, _ = filepath.Rel(repository, name)
		visit(filepath.ToSlash(name), string(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestGeneratedTables holds the tables that are made from the program against it. With
// WRITE_DOCS=1 it writes them.
func TestGeneratedTables(t *testing.T) {
	t.Parallel()
	for _, table := range []struct{ page, name, text string }{
		{"docs/reference/configuration.md", "settings", flagTable(true)},
		{"docs/reference/configuration.md", "command flags", flagTable(false)},
		{"docs/operate/monitoring.md", "alerts", alertTable(t)},
		{"docs/operate/monitoring.md", "metrics", metricTable(t)},
		{"docs/operate/troubleshooting.md", "health", healthTable()},
		{"docs/design/architecture.md", "packages", packageTable(t)},
	} {
		file := filepath.Join(repository, table.page)
		page, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		before, rest, begins := strings.Cut(string(page), "<!-- generated: "+table.name+" -->\n\n")
		old, after, ends := strings.Cut(rest, "\n<!-- end -->")
		switch {
		case !begins || !ends:
			t.Errorf("%s has no place for the table of %s", table.page, table.name)
		case old == table.text:
		case os.Getenv("WRITE_DOCS") == "":
			t.Errorf("the %s in %s are not those of the program: run make generate", table.name, table.page)
		default:
			text := strings.TrimSuffix(string(page), rest) + table.text + "\n<!-- end -->" + after
			if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
			t.Logf("%s: wrote the %s behind %d bytes", table.page, table.name, len(before))
		}
	}
}

// healthTable lists what 'ringmod status' says in each kind of trouble.
func healthTable() string {
	var b strings.Builder
	b.WriteString("| code | | what is wrong, and what that means | do |\n|---|---|---|---|\n")
	for _, state := range healthtest.States() {
		for _, r := range health.Judge(state.Status, healthtest.Now).GetReasons() {
			verdict := strings.ToLower(strings.TrimPrefix(r.GetVerdict().String(), "HEALTH_VERDICT_"))
			fmt.Fprintf(&b, "| `%s` | %s | %s<br>%s | %s |\n", r.GetCode(), verdict, r.GetText(), r.GetEffect(), r.GetCure())
		}
	}
	return b.String()
}

// flagTable lists the flags of the commands that run a process, or of all others.
func flagTable(process bool) string {
	type row struct{ flag, usage, commands string }
	var rows []row
	for _, cmd := range slices.Backward(rootCommand().Commands()) { // serve is the first one
		if (cmd.Flags().Lookup("config") != nil) != process {
			continue
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Name == "help" {
				return
			}
			argument, usage := pflag.UnquoteUsage(f)
			flag := "`--" + f.Name + "`"
			if argument != "" {
				flag += " *" + argument + "*"
			}
			if name := "RINGMOD_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_")); process {
				flag += "<br>`" + name + "`"
			}
			if d := strings.Trim(f.DefValue, "[]"); d != "" && d != "0" && d != "false" {
				usage += " (default `" + d + "`)"
			}
			usage = strings.ReplaceAll(usage, "|", `\|`)
			i := slices.IndexFunc(rows, func(r row) bool { return r.flag == flag && r.usage == usage })
			if i < 0 {
				i, rows = len(rows), append(rows, row{flag: flag, usage: usage})
			}
			rows[i].commands += " " + cmd.Name()
		})
	}
	var b strings.Builder
	b.WriteString("| setting | of | |\n|---|---|---|\n")
	for _, r := range rows {
		b.WriteString("| " + r.flag + " |" + r.commands + " | " + r.usage + " |\n")
	}
	return b.String()
}

// alertTable lists the alert rules with what to do, and where more is told.
func alertTable(t *testing.T) string {
	t.Helper()
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert               string
				Labels, Annotations map[string]string
			}
		}
	}
	if err := yaml.Unmarshal([]byte(deployed(t, "prometheus/alerts.yml")), &file); err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	b.WriteString("| alert | | cause | do |\n|---|---|---|---|\n")
	for _, group := range file.Groups {
		for _, r := range group.Rules {
			more := "../" + strings.TrimPrefix(r.Annotations["runbook"], "docs/")
			b.WriteString("| [" + r.Alert + "](" + more + ") | " + r.Labels["severity"] + " | " + r.Annotations["cause"] + " | " + r.Annotations["cure"] + " |\n")
		}
	}
	return b.String()
}

// metricTable lists the metrics that the source registers. Some files begin their names in
// one place: "ringmod_x_" + name.
func metricTable(t *testing.T) string {
	t.Helper()
	var rows []string
	common := regexp.MustCompile(`"(ringmod_[a-z_]*)" ?\+ ?name`)
	metric := regexp.MustCompile(`"([a-z0-9_]+)",\s+(?:Help:\s+)?"([A-Z0-9][^"]+\.)"`)
	goFiles(t, ".go", func(_, text string) {
		if !strings.Contains(text, `client_golang/prometheus"`) && !strings.Contains(text, `internal/telemetry/counts"`) || strings.Contains(text, "\t\"testing\"\n") {
			return
		}
		prefix := ""
		if m := common.FindStringSubmatch(text); m != nil {
			prefix = m[1]
		}
		for _, m := range metric.FindAllStringSubmatch(text, -1) {
			name := m[1]
			if !strings.HasPrefix(name, "ringmod_") {
				name = prefix + name
			}
			rows = append(rows, "| `"+name+"` | "+m[2]+" |\n")
		}
	})
	slices.Sort(rows)
	return "| metric | |\n|---|---|\n" + strings.Join(slices.Compact(rows), "")
}

// TestMetricsAreFound holds the table against what a process says at /metrics.
func TestMetricsAreFound(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	ready, stdout := io.Pipe()
	ended := make(chan int)
	go func() {
		status := run(ctx, []string{
			"serve", "--http-addr", "127.0.0.1:0", "--grpc-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0",
			"--data-dir", t.TempDir(), "--offline", "--sumdb", "off",
		}, stdout, io.Discard)
		stdout.Close()
		ended <- status
	}()
	defer func() {
		stop()
		if status := <-ended; status != 0 {
			t.Errorf("the process ended with %d", status)
		}
	}()
	line, _ := bufio.NewReader(ready).ReadString('\n')
	_, addr, _ := strings.Cut(strings.TrimSpace(line), "admin=")
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/metrics", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	table, found := metricTable(t), regexp.MustCompile(`(?m)^# HELP (ringmod_\S+) (.*)$`).FindAllSubmatch(text, -1)
	for _, m := range found {
		if row := "| `" + string(m[1]) + "` | " + string(m[2]) + " |\n"; !strings.Contains(table, row) {
			t.Errorf("the table lacks %s", row)
		}
	}
	if len(found) < 20 {
		t.Errorf("/metrics has %d metrics of ringmod: %s", len(found), text)
	}
}

// packageTable lists the packages with the first sentence of their doc comments.
func packageTable(t *testing.T) string {
	t.Helper()
	var rows []string
	comment := regexp.MustCompile(`(?m)^((?://.*\n)+)package \w+$`)
	slashes := regexp.MustCompile(`(?m)^// ?`)
	goFiles(t, ".go", func(name, text string) {
		m := comment.FindStringSubmatch(text)
		if m == nil || strings.HasSuffix(name, "_test.go") || strings.HasSuffix(name, ".pb.go") {
			return
		}
		says := new(doc.Package).Synopsis(slashes.ReplaceAllString(m[1], ""))
		if rest, ok := strings.CutPrefix(says, "Package "); ok {
			_, says, _ = strings.Cut(rest, " ")
		}
		rows = append(rows, "| `"+path.Dir(name)+"` | "+says+" |\n")
	})
	slices.Sort(rows)
	return "| package | |\n|---|---|\n" + strings.Join(rows, "")
}

// TestLinks follows each link between pages to its file and heading.
func TestLinks(t *testing.T) {
	t.Parallel()
	all := pages(t)
	anchors := map[string]map[string]bool{}
	punctuation := regexp.MustCompile(`[^\p{L}\p{N} _-]+`)
	for name, text := range all {
		anchors[name] = map[string]bool{"": true}
		for _, m := range regexp.MustCompile(`(?m)^#+ (.+)$`).FindAllStringSubmatch(text, -1) {
			anchors[name][strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")] = true
		}
	}
	linked := map[string]bool{"README.md": true}
	for name, text := range all {
		for _, m := range regexp.MustCompile(`\]\(([^)\s]+)\)`).FindAllStringSubmatch(text, -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			file, anchor, _ := strings.Cut(m[1], "#")
			to := name
			if file != "" {
				to = filepath.ToSlash(filepath.Join(filepath.Dir(name), file))
			}
			linked[to] = true
			if _, err := os.Stat(filepath.Join(repository, to)); err != nil {
				t.Errorf("%s links to %s, which is not there", name, m[1])
			} else if anchors[to] != nil && !anchors[to][anchor] {
				t.Errorf("%s links to %s, which has no such heading", name, m[1])
			}
		}
	}
	for name := range all {
		if !linked[name] {
			t.Errorf("no page links to %s", name)
		}
	}
}

// TestNamesInPages looks up what the pages name: flags, metrics, tests and folders.
func TestNamesInPages(t *testing.T) {
	t.Parallel()
	flags := map[string]bool{"--help": true, "--network": true} // the latter is one of docker's
	for _, cmd := range rootCommand().Commands() {
		cmd.Flags().VisitAll(func(f *pflag.Flag) { flags["--"+f.Name] = true })
	}
	var tests []string
	goFiles(t, "_test.go", func(_, text string) {
		for _, m := range regexp.MustCompile(`(?m)^func ((?:Test|Benchmark)\w+)`).FindAllStringSubmatch(text, -1) {
			tests = append(tests, m[1])
		}
	})
	metrics := metricTable(t)
	for name, text := range pages(t) {
		for _, m := range regexp.MustCompile("`(--[a-z][a-z-]+)").FindAllStringSubmatch(text, -1) {
			if !flags[m[1]] {
				t.Errorf("%s names %s, which no command has", name, m[1])
			}
		}
		for _, m := range regexp.MustCompile(`\bringmod_[a-z0-9_]+[a-z0-9]`).FindAllString(text, -1) {
			if !strings.Contains(metrics, "`"+m+"`") {
				t.Errorf("%s names %s, which is no metric", name, m)
			}
		}
		for _, m := range regexp.MustCompile("go test [^`\n]*-(?:run|bench)[ =]'?([^ '`]+)").FindAllStringSubmatch(text, -1) {
			for one := range strings.SplitSeq(m[1], "|") {
				pattern, err := regexp.Compile(one)
				if err != nil || !slices.ContainsFunc(tests, pattern.MatchString) {
					t.Errorf("%s runs the test %s, which is not there: %v", name, one, err)
				}
			}
		}
		for _, m := range regexp.MustCompile("`((?:cmd|deploy|gateway|internal|node|proto|ring|test)/[a-zA-Z0-9_./-]*)`").FindAllStringSubmatch(text, -1) {
			if _, err := os.Stat(filepath.Join(repository, m[1])); err != nil {
				t.Errorf("%s names %s, which is not there", name, m[1])
			}
		}
	}
}

// block is a fenced block of shell commands.
type block struct {
	text   string
	why    string // it is not run, or which test runs it elsewhere; "": TestGuides does
	prints string // as the page tells it
}

var (
	fence     = regexp.MustCompile("(?m)^ *```(.*)$")                                                                                                   //nolint:gochecknoglobals // constant
	shellText = regexp.MustCompile("(?ms)(?:^<!-- (?:not run: |run by )([^\n]+) -->\n)?^```sh\n(.*?)^```\n(?:(?:\n[^\n]*:\n)?\n```text\n(.*?)^```\n)?") //nolint:gochecknoglobals // constant
)

// blocks returns the shell blocks of a page. What they print stands in a text block behind
// them, with at most a line between. A block that needs other machines, root or the internet
// says so in a comment in front: <!-- not run: why -->, or <!-- run by TestOffices at place -->.
func blocks(t *testing.T, name, page string) []block {
	t.Helper()
	for i, m := range fence.FindAllStringSubmatch(page, -1) {
		if opens := i%2 == 0; opens && !slices.Contains([]string{"sh", "text", "txt", "yaml", "ini", "dockerfile", "nginx", "haproxy"}, m[1]) || !opens && m[1] != "" {
			t.Errorf("%s: a fence says %q: commands are sh, what they print is text, drawings are txt, files yaml, ini, dockerfile, nginx or haproxy", name, m[1])
		}
	}
	var all []block
	told := 0
	for _, m := range shellText.FindAllStringSubmatch(page, -1) {
		all = append(all, block{text: m[2], why: m[1], prints: m[3]})
		if m[3] != "" {
			told++
		}
	}
	if got, want := len(all), strings.Count(page, "```sh\n"); got != want {
		t.Errorf("%s: read %d shell blocks of %d", name, got, want)
	}
	if want := strings.Count(page, "```text\n"); told != want {
		t.Errorf("%s: %d of %d text blocks stand behind the commands that print them", name, told, want)
	}
	return all
}

// TestCommandLines has the program's own parser read each command line of the pages, also of
// what no test can run. The shell takes them apart and runs nothing else.
func TestCommandLines(t *testing.T) {
	t.Parallel()
	const shell = `PATH=/nowhere
ringmod() { printf '%s\0' "$@" $'\1' >&3; } # no newline: bash would write it in two, and others run behind &
go() { case "$1 $2" in 'run ./cmd/ringmod') ringmod "${@:3}"; esac; }
command_not_found_handle() { :; }
`
	for name, page := range pages(t) {
		var script strings.Builder
		script.WriteString(shell)
		for _, b := range blocks(t, name, page) {
			script.WriteString(b.text + "wait\n")
		}
		dir := t.TempDir()
		calls, err := os.Create(filepath.Join(dir, "calls"))
		if err != nil {
			t.Fatal(err)
		}
		defer calls.Close()
		cmd := exec.CommandContext(t.Context(), "bash", "-u", "-c", script.String())
		cmd.Dir, cmd.ExtraFiles = dir, []*os.File{calls}
		if out, err := cmd.CombinedOutput(); err != nil || bytes.Contains(out, []byte("bash: ")) {
			t.Errorf("%s: the shell does not understand its blocks: %v\n%s", name, err, out)
		}
		lines, err := os.ReadFile(calls.Name())
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.SplitSeq(strings.TrimSuffix(string(lines), "\x00\x01\x00"), "\x00\x01\x00") {
			if args := strings.Split(line, "\x00"); line != "" {
				if err := parses(args); err != nil {
					t.Errorf("%s: ringmod %s: %v", name, strings.Join(args, " "), err)
				}
			}
		}
	}
}

func parses(args []string) error {
	cmd, rest, err := rootCommand().Find(args)
	if err == nil {
		err = cmd.ParseFlags(rest)
	}
	if err == nil && cmd.Args != nil {
		err = cmd.Args(cmd, cmd.Flags().Args())
	}
	if err == nil && !cmd.HasParent() {
		err = knownCommand(cmd, args)
	}
	return err
}
