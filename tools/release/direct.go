package main

import (
	"archive/tar"
	"bytes"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// sshScript stands before ssh in the PATH of an image.
//
//go:embed package/ssh.sh
var sshScript []byte

// suite is the release of Debian that the image for direct is made of.
const (
	suite        = "bookworm"
	suiteVersion = "12"
)

// tools are the Debian packages in it, unpacked with what they depend on.
var tools = []string{"git", "openssh-client", "dash", "libuid-wrapper"}

// unneeded is what git and ssh fetch modules without.
var unneeded = regexp.MustCompile(`^(dev|proc|sys|run|boot|home|media|mnt|opt|srv|tmp|var)(/|$)|` +
	`^usr/(include|games|lib/[^/]*/(perl[^/]*|gconv))(/|$)|` +
	`^usr/share/(doc|man|locale|info|lintian|bug|perl5?|bash-completion|gitweb|zoneinfo|i18n)(/|$)`)

// directImage makes the one for nodes that fetch from version control: with git, ssh and a go command.
func (r *release) directImage() error {
	return r.writeImage("-direct", func(p platform) ([][]entry, error) {
		system, err := r.debian(p)
		if err != nil {
			return nil, err
		}
		golang, err := r.goCommand(p)
		if err != nil {
			return nil, err
		}
		own, err := r.programLayer(p)
		return [][]entry{system, golang, own}, err
	})
}

// debian unpacks the tools for a platform, whichever this machine has.
func (r *release) debian(p platform) ([]entry, error) {
	var out, stderr bytes.Buffer
	names := filepath.Join(r.work, p.String(), "debs")
	cmd := exec.Command("mmdebstrap", "--variant=extract", "--architectures="+p.arch, "--include="+strings.Join(tools, ","), "--format=tar",
		`--extract-hook=ls "$1/var/cache/apt/archives" >"$NAMES"`, suite, "-")
	cmd.Env = append(os.Environ(), fmt.Sprintf("SOURCE_DATE_EPOCH=%d", r.time.Unix()), "NAMES="+names)
	cmd.Stdout, cmd.Stderr = &out, &stderr
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("%v: %w\n%s", cmd, err, &stderr)
	}
	if err := r.recordDebs(names); err != nil {
		return nil, err
	}
	return r.unpack(&out)
}

// noteDebs reads names of packages, such as git_1%3a2.39.5-0+deb12u2_amd64.deb, for the bill of materials.
func (r *release) recordDebs(file string) error {
	names, err := os.ReadFile(file)
	for name := range strings.Lines(string(names)) {
		if parts := strings.Split(strings.TrimSpace(name), "_"); len(parts) == 3 {
			r.debs[parts[0]] = strings.ReplaceAll(parts[1], "%3a", ":")
		}
	}
	return err
}

// unpack reads a tar of a system and leaves out what is not needed.
func (r *release) unpack(system io.Reader) ([]entry, error) {
	all := common()
	all = append(all, entry{name: "usr/local/bin/ssh", mode: 0o755, data: sshScript})
	for t := tar.NewReader(system); ; {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			slices.SortStableFunc(all, func(a, b entry) int { return strings.Compare(a.name, b.name) })
			return all, nil
		}
		if err != nil {
			return nil, err
		}
		e := entry{name: path.Clean(h.Name), mode: fs.FileMode(h.Mode).Perm(), link: h.Linkname}
		if unneeded.MatchString(e.name) || slices.ContainsFunc(all, func(other entry) bool { return other.name == e.name }) {
			continue
		}
		switch h.Typeflag {
		case tar.TypeDir:
			e.mode |= fs.ModeDir
		case tar.TypeLink:
			e.link = "/" + path.Clean(h.Linkname)
		}
		if e.data, err = io.ReadAll(t); err != nil {
			return nil, err
		}
		all = append(all, e)
	}
}

// goCommand returns a go command that downloads modules; it compiles nothing.
func (r *release) goCommand(p platform) ([]entry, error) {
	out, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return nil, err
	}
	goroot, binary := strings.TrimSpace(string(out)), filepath.Join(r.work, p.String(), "go")
	if err := r.compile(p, filepath.Join(goroot, "src"), binary, "cmd/go"); err != nil {
		return nil, err
	}
	const to = "usr/local/go/"
	sources := map[string]string{to + "bin/go": binary}
	for _, name := range []string{"VERSION", "go.env", "LICENSE"} {
		sources[to+name] = filepath.Join(goroot, name)
	}
	all, err := load(sources)
	return append(all, entry{name: to + "pkg/tool", mode: fs.ModeDir | 0o755}), err // by which it knows its folder
}
