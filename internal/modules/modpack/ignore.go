package modpack

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

var (
	vcsMetadata   = regexp.MustCompile(`^(.*?/)??\.(git(/|$)|(hg|svn|bzr)/)`)
	macOSMetadata = regexp.MustCompile(`(^|/)(__MACOSX/|\._[^/]*$|\.DS_Store$)`)

	secretName = regexp.MustCompile(`(?i)(^|/)(` +
		`\.(ssh|aws|gnupg|kube|docker)/.*|\.?secrets/.*|` +
		`\.env([._-][^/]*)?|\.envrc|[._]netrc|\.(npmrc|pypirc|pgpass|htpasswd|git-credentials|vault-token)|` +
		`id_(rsa|dsa|ecdsa|ed25519)[^/.]*|kubeconfig|\.?(credentials|secrets?|token)|` +
		`[^/]*(credentials|secrets?|service[-_]?account)[^/]*\.(json|ya?ml|toml|ini|txt|properties)|` +
		`[^/]*\.(env|pem|key|p8|p12|pfx|ppk|jks|keystore|kubeconfig|secret|token|tfvars|tfstate|tfstate\.backup))$`)
	notSecret = regexp.MustCompile(`(?i)\.(go|proto|example|sample|template|dist)$`)
)

// mayBeSecret reports whether files of that name commonly contain credentials.
func mayBeSecret(name string) bool {
	return secretName.MatchString(name) && !notSecret.MatchString(name)
}

// addUncommitted adds a file that no commit vouches for, unless it should not be published.
func (c *Contents) addUncommitted(f file, ignored bool, opts Options) {
	switch {
	case macOSMetadata.MatchString(f.path):
		c.omit(f.path, reasonMacOS)
		return
	case ignored && opts.ExcludeIgnored:
		c.omit(f.path, reasonIgnored)
		return
	case ignored && mayBeSecret(f.path) && !opts.IncludeSecrets:
		c.omit(f.path, reasonSecret)
		return
	case ignored:
		f.note = reasonIgnored
	}
	c.addFromDisk(f)
}

// addFromDisk adds a file whose content is in no commit.
func (c *Contents) addFromDisk(f file) {
	if f.secret = mayBeSecret(f.path); f.secret {
		f.note = strings.TrimPrefix(f.note+"; "+reasonMaybeSecret, "; ")
	}
	c.files = append(c.files, f)
}

// secretsError refuses files that may contain secrets. They are not simply omitted, because the
// module may need them and a published version cannot be corrected.
type secretsError struct{ paths []string }

func (e *secretsError) Error() string {
	const maxNamed = 5
	names := strings.Join(e.paths[:min(len(e.paths), maxNamed)], ", ")
	if more := len(e.paths) - maxNamed; more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	return names + " may contain secrets, and no commit is known to have this content: remove such files or list them in .gitignore; " +
		"to publish all of them, even git-ignored ones, use ringmod publish --include-secrets"
}

// refuseSecrets fails if one of the selected files may contain uncommitted secrets.
func (c *Contents) refuseSecrets() error {
	var paths []string
	for _, f := range c.files {
		if f.secret {
			paths = append(paths, f.path)
		}
	}
	if len(paths) > 0 {
		return &secretsError{paths}
	}
	return nil
}

// maxGitignore limits the total size of the .gitignore files that are evaluated without git.
const maxGitignore = 1 << 20

// gitignore evaluates .gitignore files where there is no repository to ask.
type gitignore struct {
	rules map[string][]ignoreRule // by directory: "" or with a trailing slash
	dirs  map[string]bool         // results for directories
}

type ignoreRule struct {
	elems            []string // path.Match patterns, or "**"
	negated, dirOnly bool
}

// readGitignore reads the .gitignore files among files.
func readGitignore(files []file) (*gitignore, error) {
	g := &gitignore{rules: make(map[string][]ignoreRule), dirs: make(map[string]bool)}
	total := 0
	for _, f := range files {
		dir, base := path.Split(f.path)
		if base != ".gitignore" || !f.info.Mode().IsRegular() {
			continue
		}
		data, err := f.read(maxGitignore)
		if err != nil {
			return nil, err
		}
		if total += len(data); total > maxGitignore {
			return nil, fmt.Errorf("the .gitignore files exceed %d MiB in total", maxGitignore>>20)
		}
		g.rules[dir] = parseGitignore(string(data))
	}
	return g, nil
}

func parseGitignore(text string) (rules []ignoreRule) {
	for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) {
		line = strings.TrimRight(line, " \r\n")
		if line == "" || line[0] == '#' {
			continue
		}
		var r ignoreRule
		line, r.negated = strings.CutPrefix(line, "!")
		line, r.dirOnly = strings.CutSuffix(line, "/")
		if !strings.Contains(line, "/") {
			line = "**/" + line
		}
		if strings.HasSuffix(line, "/**") { // the contents of a directory, not the directory itself
			line += "/*"
		}
		r.elems = strings.Split(strings.ReplaceAll(strings.TrimPrefix(line, "/"), "[!", "[^"), "/")
		rules = append(rules, r)
	}
	return rules
}

// ignores reports whether git would ignore the file, or a directory above it.
func (g *gitignore) ignores(name string) bool {
	if len(g.rules) == 0 {
		return false
	}
	for i := range len(name) {
		if name[i] != '/' {
			continue
		}
		ignored, known := g.dirs[name[:i]]
		if !known {
			ignored = g.matches(name[:i], true)
			g.dirs[name[:i]] = ignored
		}
		if ignored {
			return true
		}
	}
	return g.matches(name, false)
}

// matches applies the last matching rule of the nearest .gitignore that has one.
func (g *gitignore) matches(name string, isDir bool) bool {
	for i := len(name); i >= 0; {
		i = strings.LastIndexByte(name[:i], '/')
		rules := g.rules[name[:i+1]]
		if len(rules) == 0 {
			continue
		}
		elems := strings.Split(name[i+1:], "/")
		for _, r := range slices.Backward(rules) {
			if (isDir || !r.dirOnly) && matchElems(r.elems, elems) {
				return !r.negated
			}
		}
	}
	return false
}

func matchElems(pattern, name []string) bool {
	p, n := 0, 0
	afterStars, retry := -1, 0 // where to resume if the last "**" must match one more element
	for n < len(name) {
		if p < len(pattern) && pattern[p] == "**" {
			p++
			afterStars, retry = p, n
			continue
		}
		if p < len(pattern) {
			if ok, _ := path.Match(pattern[p], name[n]); ok { // as in git, a malformed pattern matches nothing
				p, n = p+1, n+1
				continue
			}
		}
		if afterStars < 0 {
			return false
		}
		retry++
		p, n = afterStars, retry
	}
	return p == len(pattern)
}

// addByGitignore adds the files below root, and classifies them by the .gitignore files in files.
func (c *Contents) addByGitignore(ctx context.Context, files []file, root string, opts Options) error {
	g, err := readGitignore(files)
	if err != nil {
		return err
	}
	for _, f := range files {
		if err := ctx.Err(); err != nil {
			return err
		}
		name := f.path
		var inside bool
		if f.path, inside = strings.CutPrefix(name, root); inside {
			// Without git, rules from parent directories are unknown, so assume that they cover secrets.
			c.addUncommitted(f, g.ignores(name) || c.GitError != nil && mayBeSecret(f.path), opts)
		}
	}
	return nil
}
