package main

import (
	"bytes"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

const repository = "../.."

// pages returns the contents of the Markdown pages, keyed by path relative to the repository root.
func pages(t *testing.T) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "deploy/*.md", "test/README.md", "test/bench/README.md"} {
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

// goFiles calls visit for each file in the repository whose name ends in suffix. It skips hidden
// directories.
func goFiles(t *testing.T, suffix string, visit func(name, text string)) {
	t.Helper()
	walkFiles(t, ".", suffix, visit)
}

// walkFiles is like goFiles for one file or directory of the repository, which may be hidden.
func walkFiles(t *testing.T, root, suffix string, visit func(name, text string)) {
	t.Helper()
	root = filepath.Join(repository, root)
	err := filepath.WalkDir(root, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && name != root && strings.HasPrefix(entry.Name(), ".") {
			return filepath.SkipDir
		}
		if entry.IsDir() || !strings.HasSuffix(name, suffix) {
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

// anchorsOf returns the anchors of each page, including the empty one.
func anchorsOf(all map[string]string) map[string]map[string]bool {
	anchors := map[string]map[string]bool{}
	punctuation := regexp.MustCompile(`[^\p{L}\p{N} _-]+`)
	for name, text := range all {
		anchors[name] = map[string]bool{"": true}
		for _, m := range regexp.MustCompile(`(?m)^#+ (.+)$`).FindAllStringSubmatch(text, -1) {
			anchors[name][strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")] = true
		}
	}
	return anchors
}

// checkManualPaths fails the test for each path below docs/ in text whose page or heading is missing.
func checkManualPaths(t *testing.T, anchors map[string]map[string]bool, name, text string) {
	t.Helper()
	for _, m := range manualPath.FindAllStringSubmatch(text, -1) {
		if !anchors[m[1]][m[2]] {
			t.Errorf("%s names %s, which does not exist", name, m[0])
		}
	}
}

var manualPath = regexp.MustCompile(`(docs/[\w/-]+\.md)(?:#([\w-]+))?`)

func TestSourceFilesNameOnlyExistingPagesAndHeadings(t *testing.T) {
	t.Parallel()
	anchors := anchorsOf(pages(t))
	check := func(name, text string) {
		if name != "tools/release/notes_test.go" { // its links are fixtures
			checkManualPaths(t, anchors, name, text)
		}
	}
	goFiles(t, ".go", check)
	for _, root := range []string{"proto", "deploy", ".ci", "Makefile", ".golangci.yml"} {
		walkFiles(t, root, "", check)
	}
}

func TestPagesAndHeadingsThatReleasesPointToStillExist(t *testing.T) {
	t.Parallel()
	const file = "testdata/released_links.txt"
	links, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	checkManualPaths(t, anchorsOf(pages(t)), file, string(links))
}

// Relative links must resolve, and every page except the top-level README.md must be linked to.
func TestDocLinksPointToExistingFilesAndHeadings(t *testing.T) {
	t.Parallel()
	all := pages(t)
	anchors := anchorsOf(all)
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
				t.Errorf("%s links to %s, which does not exist", name, m[1])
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

func TestDocsMentionOnlyExistingFlagsMetricsTestsAndPaths(t *testing.T) {
	t.Parallel()
	flags := map[string]bool{"--help": true, "--network": true} // --network is a docker flag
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
				t.Errorf("%s names %s, which is not a metric", name, m)
			}
		}
		for _, m := range regexp.MustCompile("`(Test[A-Z]\\w+)`").FindAllStringSubmatch(text, -1) {
			if !slices.Contains(tests, m[1]) {
				t.Errorf("%s names the test %s, which does not exist", name, m[1])
			}
		}
		for _, m := range regexp.MustCompile("go test [^`\n]*-(?:run|bench)[ =]'?([^ '`]+)").FindAllStringSubmatch(text, -1) {
			for alternative := range strings.SplitSeq(m[1], "|") {
				test, _, _ := strings.Cut(alternative, "/") // the rest selects subtests
				pattern, err := regexp.Compile(test)
				if err != nil || !slices.ContainsFunc(tests, pattern.MatchString) {
					t.Errorf("%s runs the test %s, which does not exist: %v", name, alternative, err)
				}
			}
		}
		for _, m := range regexp.MustCompile("`((?:cmd|deploy|gateway|internal|node|proto|ring|test)/[a-zA-Z0-9_./-]*)`").FindAllStringSubmatch(text, -1) {
			if _, err := os.Stat(filepath.Join(repository, m[1])); err != nil {
				t.Errorf("%s names %s, which does not exist", name, m[1])
			}
		}
	}
}

// block is a fenced block of shell commands.
type block struct {
	text       string
	action     string // a command of guideShell that stands for what the preceding prose asks of the reader
	skipReason string // why TestShellBlocksOfTheGuidesSucceed skips the block, or which other test runs it; empty if not skipped
	output     string // expected output, as shown on the page
	varies     string // the parts of output that differ between runs; see manual.Matches
}

var (
	fence     = regexp.MustCompile("(?m)^ *```(.*)$")
	shellText = regexp.MustCompile("(?ms)(?:^<!-- the reader does: ([^\n]+) -->\n\n)?(?:^<!-- (?:not run: |run by )([^\n]+) -->\n)?^```sh\n(.*?)^```\n" +
		"(?:(?:\n[^\n]*:\n)?\n(?:<!-- varies: ([^\n]+) -->\n)?```text\n(.*?)^```\n)?")
)

// blocks returns the shell blocks of a page. A block's expected output is the text block that
// follows it, optionally after one line that ends in a colon. A block that needs other machines,
// root or the internet is preceded by <!-- not run: REASON --> or <!-- run by TEST at PLACE -->.
func blocks(t *testing.T, name, page string) []block {
	t.Helper()
	for i, m := range fence.FindAllStringSubmatch(page, -1) {
		if opens := i%2 == 0; opens && !slices.Contains([]string{"sh", "text", "txt", "yaml", "ini", "dockerfile", "nginx", "haproxy"}, m[1]) || !opens && m[1] != "" {
			t.Errorf("%s: unexpected fence language %q: use sh for commands, text for their output, txt for diagrams, and yaml, ini, dockerfile, nginx or haproxy for files", name, m[1])
		}
	}
	var all []block
	withOutput := 0
	for _, m := range shellText.FindAllStringSubmatch(page, -1) {
		all = append(all, block{action: m[1], skipReason: m[2], text: m[3], varies: m[4], output: m[5]})
		if m[5] != "" {
			withOutput++
		}
	}
	if got, want := len(all), strings.Count(page, "```sh\n"); got != want {
		t.Errorf("%s: read %d shell blocks of %d", name, got, want)
	}
	if want := strings.Count(page, "```text\n"); withOutput != want {
		t.Errorf("%s: only %d of %d text blocks follow a shell block", name, withOutput, want)
	}
	return all
}

// The ringmod command lines in the docs' shell blocks must have valid flags and arguments, even if
// no test runs them. Bash splits the lines into arguments, but executes no external commands.
func TestCommandLinesInDocsHaveValidFlagsAndArguments(t *testing.T) {
	t.Parallel()
	const shell = `PATH=/nowhere RINGMOD_TOKEN=secret
ringmod() { printf '%s\0' "$@" $'\1' >&3; } # no newline: bash would write it in two, and others run behind &
go() { case "$1 $2" in 'run ./cmd/ringmod') ringmod "${@:3}"; esac; }
# Any other word may be a command. The bash 3.2 of macOS has no command_not_found_handle.
for word; do type -t "$word" >/dev/null || eval "$word() { :; }"; done
set --
`
	word := regexp.MustCompile(`[A-Za-z][\w.-]*`)
	// Bash still performs redirections, which must not change this machine's files.
	outsideFile := regexp.MustCompile(`> *["']?[/~$][^\s;|&)]*`)
	all := pages(t)
	for _, cmd := range rootCommand().Commands() {
		all["the examples of --help"] += "```sh\n" + unindent(cmd.Example) + "\n```\n"
	}
	for name, page := range all {
		var script strings.Builder
		script.WriteString(shell)
		for _, b := range blocks(t, name, page) {
			script.WriteString(outsideFile.ReplaceAllString(b.text, ">/dev/null") + "wait\n")
		}
		dir := t.TempDir()
		calls, err := os.Create(filepath.Join(dir, "calls"))
		if err != nil {
			t.Fatal(err)
		}
		defer calls.Close()
		cmd := exec.CommandContext(t.Context(), "bash", "-u", "-c", script.String(), "bash")
		cmd.Args = append(cmd.Args, word.FindAllString(script.String(), -1)...)
		cmd.Dir, cmd.ExtraFiles = dir, []*os.File{calls}
		if out, err := cmd.CombinedOutput(); err != nil || bytes.Contains(out, []byte("bash: ")) {
			t.Errorf("%s: bash cannot run the shell blocks: %v\n%s", name, err, out)
		}
		lines, err := os.ReadFile(calls.Name())
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.SplitSeq(strings.TrimSuffix(string(lines), "\x00\x01\x00"), "\x00\x01\x00") {
			if args := strings.Split(line, "\x00"); line != "" {
				if err := parseCommandLine(args); err != nil {
					t.Errorf("%s: ringmod %s: %v", name, strings.Join(args, " "), err)
				}
			}
		}
	}
}

func parseCommandLine(args []string) error {
	cmd, rest, err := rootCommand().Find(args)
	if err == nil {
		err = cmd.ParseFlags(rest)
	}
	if err == nil && cmd.Args != nil {
		err = cmd.Args(cmd, cmd.Flags().Args())
	}
	if err == nil && !cmd.HasParent() {
		err = rejectUnknownCommand(cmd, args)
	}
	return err
}

func TestIndexLinksToEveryPageOfTheManual(t *testing.T) {
	t.Parallel()
	all := pages(t)
	for name := range all {
		page, inManual := strings.CutPrefix(filepath.ToSlash(name), "docs/")
		if inManual && page != "README.md" && !strings.Contains(all["docs/README.md"], "]("+page+")") {
			t.Errorf("docs/README.md does not link to %s", page)
		}
	}
}
