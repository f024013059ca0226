package main

import (
	"archive/zip"
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
)

// The data set of the growth row is an endless sequence of blocks with the same shape, so that a
// question about block 0 has the same answer at every size.
const (
	blockVersions = 10_000
	privateHost   = "git.corp.example"
	// A private module requires this many public modules of its block.
	requirements = 10
	// This many public modules of each block have a vulnerability in their first versions.
	advisories = 20
)

// blockShape lists the modules of a block, by their number of versions.
var blockShape = []struct{ modules, versions int }{{1, 2000}, {4, 250}, {40, 50}, {300, 10}, {1000, 2}}

var fileKinds = []string{".info", ".mod", ".zip"}

// growthModule is the module with a number within a block. Every fourth is private.
type growthModule struct{ block, number int }

func (m growthModule) isPrivate() bool { return m.number%4 == 3 }

func (m growthModule) path() string {
	name := fmt.Sprintf("library-%d-%d", m.block, m.number)
	owner := (m.block*7919 + m.number*104729) % 997 // interleaves the blocks in the index
	switch {
	case m.isPrivate():
		return fmt.Sprintf("%s/team-%d/%s", privateHost, owner%20, name)
	case m.number%10 == 8:
		return fmt.Sprintf("code.example/CloudVendor%d/sdk-for-go/services/%s", owner%10, name)
	default:
		return fmt.Sprintf("code.example/organization-%d/%s", owner, name)
	}
}

func (m growthModule) versions() int {
	number := m.number
	for _, group := range blockShape {
		if number -= group.modules; number < 0 {
			return group.versions
		}
	}
	return 0
}

// growthVersion is the version with an index within its module.
type growthVersion struct {
	growthModule

	index int
}

// nthVersion returns a version by its position in the data set.
func nthVersion(n int) growthVersion {
	m, rest := growthModule{block: n / blockVersions}, n%blockVersions
	for _, group := range blockShape {
		if rest < group.modules*group.versions {
			m.number += rest / group.versions
			return growthVersion{m, rest % group.versions}
		}
		m.number, rest = m.number+group.modules, rest-group.modules*group.versions
	}
	panic("blockShape has fewer than blockVersions versions")
}

func (v growthVersion) time() time.Time { return time.Date(2024, 1, 1, v.index, 0, 0, 0, time.UTC) }

func (v growthVersion) hasTags() bool { return v.number%7 != 6 }

func (v growthVersion) module() module.Version {
	if !v.hasTags() {
		return module.Version{Path: v.path(), Version: module.PseudoVersion("v0", "", v.time(), fmt.Sprintf("%012d", v.index))}
	}
	return module.Version{Path: v.path(), Version: fmt.Sprintf("v1.%d.0", v.index)}
}

// name returns the GOPROXY path of one of the version's files, without a leading slash.
func (v growthVersion) name(kind string) string {
	escaped, _ := module.EscapePath(v.path()) // the path is valid
	return escaped + "/@v/" + v.module().Version + kind
}

func (v growthVersion) file(kind string) []byte {
	m := v.module()
	switch kind {
	case ".info":
		return fmt.Appendf(nil, `{"Version":%q,"Time":%q}`, m.Version, v.time().Format(time.RFC3339))
	case ".mod":
		text := goMod(m)
		for i := 0; v.isPrivate() && i < requirements; i++ {
			r := growthVersion{growthModule{v.block, 4 * ((v.number + 31*i) % 330)}, 0}.module()
			text = fmt.Appendf(text, "require %s %s\n", r.Path, r.Version)
		}
		return text
	}
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for _, f := range []memFile{{"go.mod", v.file(".mod")}, {"doc.go", []byte("// Package library is generated.\npackage library\n")}} {
		part, _ := w.CreateHeader(&zip.FileHeader{Name: m.String() + "/" + f.name}) // a buffer does not fail
		_, _ = part.Write(f.data)
	}
	_ = w.Close()
	return b.Bytes()
}

// serveGenerated is a module proxy for the files of the data set. It has no version lists.
func serveGenerated(w http.ResponseWriter, r *http.Request) {
	var v growthVersion
	escaped, file, _ := strings.Cut(r.URL.Path, "/@v/")
	kind := path.Ext(file)
	_, err := fmt.Sscanf(path.Base(escaped), "library-%d-%d", &v.block, &v.number)
	if v.hasTags() {
		_, _ = fmt.Sscanf(file, "v1.%d.", &v.index) // the name is compared below
	} else {
		_, _ = fmt.Sscanf(strings.TrimLeft(file[strings.LastIndexByte(file, '-')+1:], "0"), "%d.", &v.index)
	}
	if err != nil || v.index >= v.versions() || "/"+v.name(kind) != r.URL.Path {
		http.NotFound(w, r)
		return
	}
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(v.file(kind)))
}

// writeAdvisories writes the vulnerability records of the first blocks to dir.
func writeAdvisories(dir string, blocks int) error {
	for i := range blocks * advisories {
		m := growthModule{i / advisories, 4 * (i % advisories)}
		r := vulndbtest.Record{
			ID: fmt.Sprintf("GO-2026-%05d", i), Module: m.path(), Summary: "A generated vulnerability",
			Fixed: growthVersion{m, m.versions() / 2}.module().Version, Published: time.Now(), Modified: time.Now(),
		}
		if err := writeFile(filepath.Join(dir, r.ID+".json"), r.JSON()); err != nil {
			return err
		}
	}
	return nil
}

// writeTree writes count versions, starting at a position, to dir in the GOPROXY layout.
func writeTree(dir string, from, count int) error {
	for n := from; n < from+count; n++ {
		for _, kind := range fileKinds {
			if err := writeFile(filepath.Join(dir, nthVersion(n).name(kind)), nthVersion(n).file(kind)); err != nil {
				return err
			}
		}
	}
	return nil
}

func writeFile(name string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	return os.WriteFile(name, data, 0o644)
}
