package main

import (
	"debug/buildinfo"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

// sbom writes a CycloneDX SBOM that lists the Go modules, the standard library and the Debian
// packages that directImage installed.
func (r *release) sbom() error {
	all := map[string]cdx.Component{}
	add := func(kind, group, name, version string) {
		url := "pkg:" + kind + "/" + group + name + "@" + strings.ReplaceAll(version, "+", "%2B")
		all[url] = cdx.Component{Type: cdx.ComponentTypeLibrary, BOMRef: url, PackageURL: url, Name: name, Version: version}
	}
	for _, p := range r.platforms {
		info, err := buildinfo.ReadFile(r.binary(p))
		if err != nil {
			return err
		}
		add("golang", "", "stdlib", strings.TrimPrefix(info.GoVersion, "go"))
		for _, dep := range info.Deps {
			add("golang", "", dep.Path, dep.Version)
		}
	}
	for name, version := range r.debs {
		add("deb", "debian/", name, version)
	}
	if len(r.debs) > 0 { // scanners need the distribution to look up its packages' vulnerabilities
		all["debian"] = cdx.Component{Type: cdx.ComponentTypeOS, BOMRef: "debian", Name: "debian", Version: suiteVersion}
	}
	var components []cdx.Component
	for _, url := range slices.Sorted(maps.Keys(all)) {
		components = append(components, all[url])
	}
	url := "pkg:golang/github.com/ringmod/ringmod@" + strings.ReplaceAll(r.version, "+", "%2B")
	document := cdx.NewBOM()
	document.Metadata = &cdx.Metadata{
		Timestamp: r.time.UTC().Format("2006-01-02T15:04:05Z"),
		Component: &cdx.Component{Type: cdx.ComponentTypeApplication, BOMRef: url, PackageURL: url, Name: "ringmod", Version: r.version},
	}
	document.Components = &components
	// Use CycloneDX 1.6, because scanners such as Trivy and Grype reject version 1.7.
	return create(filepath.Join(r.out, r.name()+"_sbom.cdx.json"), func(w io.Writer) error {
		return cdx.NewBOMEncoder(w, cdx.BOMFileFormatJSON).SetPretty(true).EncodeVersion(document, cdx.SpecVersion1_6)
	})
}
