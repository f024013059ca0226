package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/mod/module"
)

const (
	generatedZips  = 32     // 69 MB each, 2.2 GB in total: enough for a run of over a second
	generatedInfos = 45_000 // more than fit in a gateway's memory cache
)

// generateObjects writes zips and .info files into a node's objects directory and returns their
// request paths.
func generateObjects(objects string) (zips, infos []string, err error) {
	if zips, err = generateZips(objects, generatedZips, 69e6); err != nil {
		return nil, nil, err
	}
	infos, err = generateInfos(objects, generatedInfos)
	return zips, infos, err
}

// generatedVersion returns the ith generated version string. All such strings have the same length,
// so that generateZips can replace one with another.
func generatedVersion(i int) string { return fmt.Sprintf("v1.%d.0", 100_000+i) }

// generateZips writes n zips of about size bytes. It builds one and derives the others by replacing
// the version in the file names, which a zip's checksums do not cover.
func generateZips(objects string, n, size int) ([]string, error) {
	const dir = "/bench.example/large/@v/"
	m := module.Version{Path: "bench.example/large", Version: generatedVersion(0)}
	zip, err := makeZip(m, size)
	if err != nil {
		return nil, err
	}
	return writeVersions(objects, dir, ".zip", n, func(version string) []byte {
		return bytes.ReplaceAll(zip, []byte(m.Version), []byte(version))
	})
}

// generateInfos writes n realistic .info files.
func generateInfos(objects string, n int) ([]string, error) {
	return writeVersions(objects, "/bench.example/many/@v/", ".info", n, func(version string) []byte {
		return fmt.Appendf(nil, `{"Version":%q,"Time":"2026-01-02T03:04:05Z","Origin":{"VCS":"git","URL":"https://bench.example/many",`+
			`"Hash":"0123456789abcdef0123456789abcdef01234567","Ref":"refs/tags/%s"}}`, version, version)
	})
}

// writeVersions writes one file for each of n versions into the directory objects/dir, and returns
// their request paths.
func writeVersions(objects, dir, suffix string, n int, content func(version string) []byte) ([]string, error) {
	if err := os.MkdirAll(filepath.Join(objects, dir), 0o755); err != nil {
		return nil, err
	}
	var paths []string
	for i := range n {
		path := dir + generatedVersion(i) + suffix
		if err := os.WriteFile(filepath.Join(objects, path), content(generatedVersion(i)), 0o644); err != nil {
			return nil, err
		}
		paths = append(paths, path)
	}
	return paths, nil
}
