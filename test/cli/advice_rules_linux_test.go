package cli

import (
	"runtime"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const goGet, otherModule = `run: (go get .*)`, "example.com/other v1.0.0"

// requires returns a script that adds a version and otherModule to go.mod.
func requires(version string) string {
	return "go mod edit -require=example.com/other@v1.0.0 -require=example.com/" + version + "; "
}

// selects returns a script that checks the build list.
func selects(list string) string {
	return `go list -m all; test "$(go list -m all | xargs)" = "example.com/work ` + list + `"`
}

// atGatewayAndChecker returns c as the gateway reports it to download, and as 'ringmod rules check' does. Each must satisfy the other.
func atGatewayAndChecker(c adviceCase, download string) []adviceCase {
	gateway, checker := c, c
	gateway.name, gateway.command, gateway.check = c.name+" after 403", download, c.check+"; ringmod rules check"
	checker.name, checker.command, checker.check = c.name+" after rules check", "ringmod rules check", download+"; "+c.check
	return []adviceCase{gateway, checker}
}

func TestAdviceOnADeniedVersionSelectsAnAllowedOneAndKeepsOtherModules(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	for _, name := range []string{"old", "bad", "banned", "other"} {
		for _, version := range []string{"v1.0.0", "v1.1.0", "v1.2.0"} {
			fake.Add(upstreamtest.Module{Path: "example.com/" + name, Version: version, Files: map[string]string{"p.go": "package p\n"}})
		}
	}
	p := systest.ServeVerifying(t, fake, t.TempDir(), "--rules", adviceFile(t, `rules:
- {modules: example.com/old, versions: "<v1.0.5", deny: Too old.}
- {modules: example.com/bad, versions: ">=v1.2.0", deny: Broken.}
- {modules: example.com/banned, deny: Not approved.}
`))
	var cases []adviceCase
	for _, c := range []adviceCase{
		{name: "upgrade", setup: requires("old@v1.0.0"), check: selects("example.com/old v1.1.0 " + otherModule)},
		{name: "downgrade", setup: requires("bad@v1.2.0"), check: selects("example.com/bad v1.1.0 " + otherModule)},
		{name: "removal", setup: requires("banned@v1.0.0"), check: selects(otherModule)},
	} {
		c.problem, c.advice = "is denied by", goGet
		cases = append(cases, atGatewayAndChecker(c, "go mod download")...)
	}
	for name, c := range map[string]adviceCase{
		"403":         {command: "go mod download", advice: goGet + `\n.*If a replace directive names it, edit that`},
		"rules check": {command: "ringmod rules check", advice: goGet + `\n.*Edit or remove that directive first`},
	} {
		c.name, c.problem = "replace directive after "+name, "is denied by"
		c.setup = requires("old@v1.0.0") + "go mod edit -replace=example.com/old=example.com/old@v1.0.0"
		c.script = "go mod edit -dropreplace=example.com/old; $1"
		c.check = "go mod download; ringmod rules check; " + selects("example.com/old v1.1.0 "+otherModule)
		cases = append(cases, c)
	}
	followAll(t, func(t *testing.T) *terminal {
		t.Helper()
		return newTerminal(t, fake, p.URL())
	}, cases)
}

func TestAdviceOnVulnerabilitiesLicensesAndAgesLeadsToAnAllowedBuild(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	for _, name := range []string{"flawed", "malicious", "unlicensed", "young", "other"} {
		for _, version := range []string{"v1.0.0", "v1.1.0", "v1.2.0"} {
			fake.Add(upstreamtest.Module{Path: "example.com/" + name, Version: version, Files: map[string]string{"p.go": "package p\n"}})
		}
	}
	fake.Add(upstreamtest.Module{Path: "example.com/parent", Version: "v1.0.0", Files: map[string]string{
		"go.mod": "module example.com/parent\nrequire example.com/unlicensed v1.0.0\n",
	}})
	records := vulndbtest.Dir(t,
		vulndbtest.Record{ID: "GO-2025-0001", Module: "example.com/flawed", Fixed: "v1.1.0"},
		vulndbtest.Record{ID: "MAL-2025-1", Module: "example.com/malicious"})
	p := systest.ServeVerifying(t, fake, t.TempDir(), "--vulndb", vulndbtest.FileURL(records), "--rules", adviceFile(t, `rules:
- {modules: example.com/unlicensed, licenses: [MIT]}
- {modules: example.com/young, min-age: 7d}
- {modules: "*", vulnerable: deny}
`))
	systest.ImportTrees(t, p, systest.LogVersions(t, fake, time.Now().AddDate(0, -1, 0), "example.com/young@v1.0.0"))
	var cases []adviceCase
	for _, c := range []adviceCase{
		{name: "vulnerable", setup: requires("flawed@v1.0.0"), advice: goGet, check: selects("example.com/flawed v1.1.0 " + otherModule)},
		{name: "malware", setup: requires("malicious@v1.0.0"), advice: goGet, check: selects(otherModule)},
		{
			name: "license", setup: requires("parent@v1.0.0") + requires("unlicensed@v1.0.0") + "go list -mod=mod -m all", advice: `run: (go mod graph)`, check: selects(otherModule),
			script: `$1 | grep 'parent@v1.0.0 example.com/unlicensed'; go get example.com/parent@none example.com/unlicensed@none`,
		},
		{
			name: "minimum age", setup: requires("young@v1.2.0"), advice: "use an older version", script: "go get example.com/young@latest",
			check: selects(otherModule + " example.com/young v1.0.0"),
		},
	} {
		c.problem = "is denied by"
		cases = append(cases, atGatewayAndChecker(c, "go mod download all")...)
	}
	followAll(t, func(t *testing.T) *terminal {
		t.Helper()
		return newTerminal(t, fake, p.URL())
	}, cases)
}

func TestAdviceOnADeniedToolchainLetsTheGoCommandRun(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	for _, release := range []string{"go1.99.0", "go1.99.1"} {
		fake.Add(upstreamtest.Module{
			Path: "golang.org/toolchain", Version: "v0.0.1-" + release + "." + runtime.GOOS + "-" + runtime.GOARCH,
			Files: map[string]string{"bin/go": "#!/bin/sh\necho " + release + "\n", "bin/gofmt": "", "pkg/tool/compile": "", "lib/time/README": ""},
		})
	}
	p := systest.ServeVerifying(t, fake, t.TempDir(), "--rules", adviceFile(t, `rules: [{modules: golang.org/toolchain, versions: "<go1.99.1", deny: Too old.}]`))
	const goVersion = "GOTOOLCHAIN=${PINNED:-auto} go version"
	upgrade := adviceCase{command: goVersion, problem: "is denied by", check: goVersion + " | grep -x go1.99.1"}
	upgrade.advice, upgrade.script = `put '(toolchain \S+)' in (go.mod)`, "sed -i /^toolchain/d $2; echo $1 >>$2"
	byToolchain, byGo, byVariable := upgrade, upgrade, upgrade
	byToolchain.name, byToolchain.setup = "toolchain line", "echo toolchain go1.99.0 >>go.mod"
	byGo.name, byGo.setup = "go line", "sed -i 's/^go .*/go 1.99.0/' go.mod"
	byVariable.name, byVariable.setup = "GOTOOLCHAIN", "export PINNED=go1.99.0"
	byVariable.advice, byVariable.script = `'toolchain (\S+)'.*\n\s*If GOTOOLCHAIN names a release, change that`, "export PINNED=$1"
	followAll(t, func(t *testing.T) *terminal {
		t.Helper()
		return newTerminal(t, fake, p.URL())
	}, []adviceCase{byToolchain, byGo, byVariable})
}

func TestAdviceOnBuildsThatBypassTheRulesFindsTheDeniedVersion(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	p := systest.ServeVerifying(t, fake, t.TempDir(), "--rules", adviceFile(t, `rules: [{modules: example.com/m, versions: "<v1.1.0", deny: Too old.}]`))
	const earlier = `echo 'package p; import _ "example.com/m"' >p.go; GOPROXY=$OTHER go get example.com/m@v1.0.0; `
	followDoctor := func(place string) string {
		return `eval "$(ringmod doctor | grep -A1 'do not apply to ` + place + `' | tail -1)"`
	}
	followAll(t, func(t *testing.T) *terminal {
		t.Helper()
		return newTerminal(t, fake, p.URL(), "OTHER="+fake.URL)
	}, []adviceCase{
		{name: "module cache", setup: earlier, command: followDoctor("versions"), problem: "is denied by", advice: goGet, check: selects("example.com/m v1.1.0")},
		{
			name: "vendor", setup: earlier + "go mod vendor", command: followDoctor("builds"), problem: "is denied by",
			advice: goGet, script: "$1; go mod vendor", check: "grep 'example.com/m v1.1.0' vendor/modules.txt",
		},
	})
}

func TestAdviceOfAnIncompleteRulesCheckCompletesIt(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	rules := adviceFile(t, "rules: [{modules: denied.test, deny: Not approved.}]")
	p, withoutRules := systest.ServeVerifying(t, fake, t.TempDir(), "--rules", rules), systest.ServeVerifying(t, fake, t.TempDir())
	const (
		check     = "ringmod rules check $OPTION"
		imports   = `echo 'package p; import _ "example.com/m"' >p.go; go mod edit -require=example.com/m@v1.0.0; `
		workspace = imports + "go mod tidy; go work init .; "
		quoted    = `run '(go [^']+)'`
		noWork    = `set (GOWORK=off)`
		sibling   = "mkdir -p ../sibling; go -C ../sibling mod init example.com/sibling; go work use ../sibling; "
	)
	followAll(t, func(t *testing.T) *terminal {
		t.Helper()
		return newTerminal(t, fake, p.URL(), "GW="+p.URL(), "OPEN="+withoutRules.URL(), "OTHER="+fake.URL, "RULES="+rules, "GOWORK=")
	}, []adviceCase{
		{name: "no gateway", setup: "go env -w GOPROXY=off", command: check, problem: "use --gateway", advice: `use (--gateway)`, script: `export OPTION="$1 $$GW"`},
		{
			name: "another proxy as --gateway", setup: `export OPTION="--gateway $OTHER"`, command: check, problem: "is not a ringmod gateway",
			advice: `set (--gateway) to the URL that you use in (GOPROXY)`, script: `export OPTION="$1 $$(go env $2)"`,
		},
		{name: "no rules", setup: "go env -w GOPROXY=$OPEN", command: check, problem: "has no rules", advice: `pass (--rules) FILE`, script: `export OPTION="$1 $$RULES ."`},
		{name: "no go.sum", setup: imports + "go mod edit -go=1.16", command: check, problem: "has no go.sum", advice: quoted},
		{name: "an excluded requirement", setup: imports + "go mod tidy; go mod edit -exclude=example.com/m@v1.0.0", command: check, problem: "requires and excludes", advice: quoted},
		{
			name: "a nested module", setup: "mkdir -p nested; go -C nested mod init example.com/nested", command: check + " ./...", problem: "is not checked",
			advice: `nested module (\S+)/go.mod is not checked: .* add it to a go.work in ([^\s;)]+)`, script: "go -C $2 work init . $1",
		},
		{name: "an empty workspace", setup: "go work init", command: check, problem: "no use directive", advice: `with '(go work use)'`, script: "$1 ."},
		{name: "a workspace with a missing directory", setup: workspace + "go work edit -use=./gone", command: check, problem: "correct the use directive", advice: quoted},
		{
			name: "a workspace and -modfile", setup: workspace + "cp go.mod other.mod; cp go.sum other.sum; export GOFLAGS=-modfile=other.mod",
			command: check, problem: "cannot be used with the workspace", advice: noWork, script: "export $1",
		},
		{
			name: "a workspace with a higher version", setup: workspace + sibling + "go -C ../sibling mod edit -require=example.com/m@v1.1.0",
			command: check + " go.mod", problem: "selects a higher version", advice: noWork, script: "export $1",
		},
	})
}

func TestAdviceOnAnUndatedVersionStartsItsAge(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	p := systest.ServeUnverified(t, fake, "--rules", adviceFile(t, "rules: [{modules: example.com/m, min-age: 1s}]"))
	newTerminal(t, fake, p.URL()).follow(adviceCase{
		setup: "go env -w GOSUMDB=off", command: "ringmod rules check example.com/m@v1.0.0", problem: "is denied by",
		advice: `even if it is refused: (go mod download .*)`, script: "$1 || true", check: downloadModule,
	})
}
