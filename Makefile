# Development and CI tasks; run `make help` for a list. Requires go and make.
# Tools are built at the versions pinned below. Missing system packages are
# installed with apt-get when running as root (.ci/need).
# The options are part of SHELL because macOS has GNU make 3.81, which ignores .SHELLFLAGS.
SHELL := /usr/bin/env bash -eu -o pipefail
.DELETE_ON_ERROR:
MAKEFLAGS += --warn-undefined-variables --no-builtin-rules --no-print-directory
.DEFAULT_GOAL := all

BIN := .tmp/bin
# Duration of each fuzz target.
FUZZTIME ?= 1m
# Whether the fuzz targets and the most expensive simulations are spread over the days of the week.
ROTATE ?= true
# Duration and seed of `make chaos`. The default seed is random.
CHAOSTIME ?= 2m
CHAOSSEED ?=
# VERSION:COMMIT of each release, oldest first. A malformed line fails make compat.
RELEASES := $(shell awk 'NF && NR > 1 { print $$1 ":" $$2 }' releases.txt)
RELEASE_COMMITS := $(foreach r,$(RELEASES),$(lastword $(subst :, ,$(r))))
# The latest release. `make compat` checks backward compatibility with it.
RELEASED ?= $(lastword $(RELEASE_COMMITS))
# Their stored data and configuration files must remain readable.
EARLIER_RELEASES := $(filter-out $(RELEASED),$(RELEASE_COMMITS))

# The packages that test ringmod in separate processes.
SYSTEM := $(addprefix test/,chaos cli cluster deploy matrix proxy smoke storage)
OTHERS = $$(go list ./... | grep -vF $(addprefix -e /,$(SYSTEM)))

# Without Prometheus, the alert and dashboard tests are skipped. CI requires it.
need-prometheus = .ci/need promtool prometheus || [[ $${CI:-} != true ]]

.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "%-23s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

.PHONY: all
all: build test lint ## build, test and lint (the default)

.PHONY: build
build: ## compile all packages and write a static binary to bin/
	go build ./...
	CGO_ENABLED=0 go build -trimpath -o bin/ringmod ./cmd/ringmod

# make test, test-slow and test-system divide the short tests between them. What one selects, the others
# exclude with the same list or pattern, so no test is lost when it is renamed or added.
#
# The packages of make test and test-slow.
UNIT = ./cmd/... ./gateway/... ./internal/... ./node/... ./proto/... ./ring/... ./test/compat ./test/smoke
SLOW_PACKAGES = $(shell grep '^\./' .ci/slow)
SLOW_TESTS = $(shell grep '^Test' .ci/slow | paste -sd '|' -)
# The simulations of make test: the core invariants, and the cheap ones about content and absence.
QUICK_SEEDS := ^TestSeeds(SatisfyThe(Core|Import)|Acknowledge|KeepOneContent|KeepAnOffline|Refuse|Report|Resolve|Select)/^1$$
# $(call except,PACKAGES,OMITTED) lists the PACKAGES that are not in OMITTED.
except = $$(go list -e -find $(1) | grep -vxF "$$(go list -e -find $(2))")
# $(call tests-in,FILES) is a pattern for the tests in FILES.
tests-in = ^($(shell sed -n 's/^func \(Test[[:alnum:]_]*\).t .*/\1/p' $(or $(wildcard $(1)),$(error no test files match '$(1)')) | paste -sd '|' -))$$
# $(call packages-with,PATTERN) lists the packages that have a matching line in a test file.
packages-with = $(addprefix ./,$(sort $(dir $(shell grep -rlE --include '*_test.go' '$(1)' cmd gateway internal node proto ring test))))
# The tests that run the manual's commands, which include curl and zip.
GUIDES = $(call tests-in,cmd/ringmod/guides_test.go)

# go vet runs in lint. -shuffle disables the test cache, so only CI uses it.
CI ?=
SHORT = env RINGMODTEST_SUITE=system go test -vet=off -timeout 20m $(if $(filter true,$(CI)),-shuffle=on)
# Unit tests, compilers and linters allocate quickly. With the default, they spend up to a quarter of their time in the collector.
LESS_GC := GOGC=400

.PHONY: test
test: ## run the unit and smoke tests; needs only Go and git
	$(LESS_GC) $(SHORT) -skip '$(GUIDES)|^($(SLOW_TESTS))$$' $(call except,$(UNIT),$(SLOW_PACKAGES))
	$(SHORT) -run '$(QUICK_SEEDS)' ./test/sim

.PHONY: test-slow
test-slow: ## run the unit tests that make test omits (.ci/slow); needs only Go and git
	$(LESS_GC) $(SHORT) $(SLOW_PACKAGES)
	$(LESS_GC) $(SHORT) -run '^($(SLOW_TESTS))$$' $(call packages-with,^func ($(SLOW_TESTS)))

# The emulators of Azure Blob Storage and Google Cloud Storage.
EMULATORS := $(BIN)/azurite-blob $(BIN)/fake-gcs-server

# The programs that the short system tests start.
SYSTEM_TOOLS := $(BIN)/govulncheck $(BIN)/helm $(EMULATORS)
define need-system
	@.ci/need git git ca-certificates -- curl curl ca-certificates -- zip zip -- openssl openssl
	@.ci/need nginx nginx -- nft nftables -- ip iproute2 || [[ $${CI:-} != true ]]
	@$(need-prometheus)
endef
# The tests with real processes mostly wait, but fail if they get a CPU too late. They run one package at a time.
# The test cache cannot tell when a program is installed, and would repeat a result with skipped tests.
PROCESS_TESTS = $(SHORT) -count=1 -p 1

# The simulator runs in virtual time, so it can use whatever CPU time the other tests leave.
# Without -count, the test cache would spend minutes on its log of file accesses, which takes gigabytes.
.PHONY: test-system
test-system: $(SYSTEM_TOOLS) ## run the remaining short tests; installs the programs that they need
	$(need-system)
	status=0; \
	nice -n 19 $(SHORT) -count=1 -timeout 60m -skip '$(QUICK_SEEDS)' ./test/sim & \
	$(PROCESS_TESTS) $(call except,./...,$(UNIT) ./test/sim) || status=$$?; \
	$(PROCESS_TESTS) -run '$(GUIDES)' ./cmd/ringmod || status=$$?; \
	wait $$! || status=$$?; \
	exit $$status

# RINGMODTEST_RACE makes test/harness build ringmod with the race detector.
.PHONY: test-system-race
test-system-race: $(SYSTEM_TOOLS) ## run the short system tests against a binary with the race detector
	$(need-system)
	@.ci/need gcc gcc libc6-dev
	CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 RINGMODTEST_RACE=1 $(PROCESS_TESTS) -timeout 60m -parallel 2 $(addprefix ./,$(SYSTEM))

# The race detector needs cgo and a C compiler. SYSTEM is excluded because its ringmod processes are not instrumented.
# Packages that use testing/synctest run with -cpu 1: the Go 1.26 race detector crashes if two timers in one bubble
# fire concurrently (both run in the bubble's context; see unlockAndRun in runtime/time.go). test/bench is exempt:
# it has no such timers, and it load-tests real servers.
# On one CPU, a busy test delays a parallel one by many seconds, so they also run with -parallel 1.
# By default, each instrumented binary sleeps for a second before it exits.
RACE = CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(LESS_GC) $(SHORT) -race
# The simulator is ten times slower with the race detector, so make race runs only these scenarios. make test-long runs the others.
RACE_SIM = $(call tests-in,test/sim/*scenario_test.go)
# $(call race-packages,PACKAGES,NOT) lists the packages that use synctest or, if NOT is !, the others.
race-packages = $$(go list -f '{{.ImportPath}} {{.TestImports}} {{.XTestImports}}' $(1) | awk '$$1 !~ /test\/sim$$/ && $(2)(/testing\/synctest/ && !/test\/bench /) {print $$1}')
# $(call race,PACKAGES) runs the simulator's scenarios and the tests of PACKAGES.
define race
	@.ci/need gcc gcc libc6-dev -- git git ca-certificates
	status=0; \
	$(RACE) -cpu 1 -run '$(RACE_SIM)' ./test/sim & \
	$(RACE) -cpu 1 -parallel 1 $(call race-packages,$(1),) || status=$$?; \
	$(RACE) $(call race-packages,$(1),!) || status=$$?; \
	wait $$! || status=$$?; \
	exit $$status
endef
.PHONY: race
race: ## run the short tests with the race detector, except the system tests
	$(call race,$(OTHERS))

# The packages in which goroutines share the bytes of a download, so that a data race could corrupt them.
DATA_PATH := ./gateway/cluster $(addprefix ./gateway/,authz hotzip imports reply spool) ./internal/rpc/wire ./internal/store/crcfile ./node $(addprefix ./node/,document fill incomplete jobs local route serve writeonce) ./internal/work/gate ./internal/modules/verify
.PHONY: race-short
race-short: ## like race, but only for whole simulated clusters and the packages that carry downloads
	$(call race,$(DATA_PATH))

# .ci/run makes this at a low priority, while the system tests wait.
.PHONY: precompile
precompile: ## fill the build cache for compat and race-short
	@$(LESS_GC) .ci/compat $(RELEASED) '$(EARLIER_RELEASES)' $(BIN) build
	CGO_ENABLED=1 $(LESS_GC) go list -race -test -export $(DATA_PATH) ./test/sim >/dev/null

# The long suites measure latency and memory, which the race detector would distort. The parts can run separately.
LONG_SUITE := RINGMODTEST_SUITE=long
LONG = $(LONG_SUITE) go test -count=1 -vet=off -timeout 120m -skip '^TestReal'
.PHONY: test-long test-long-unit test-long-system test-long-sim test-long-differential
test-long: test-long-unit test-long-system test-long-sim test-long-differential ## run all tests, including the long suites; needs no network

test-long-unit: $(BIN)/versitygw ## the part of test-long for the packages without a target of their own
	$(LONG) $$(echo "$(OTHERS)" | grep -vE '/test/(compat|differential|gitea|kubernetes|release|sim)$$')

test-long-system: $(SYSTEM_TOOLS) $(BIN)/versitygw $(BIN)/pkgsite ## the system tests of test-long, one package at a time
	$(need-system)
	@.ci/need mkfs.xfs xfsprogs
	$(LONG) -p 1 $(addprefix ./,$(SYSTEM))

test-long-sim: ## the simulator's part of test-long, with one seed under the race detector
	@.ci/need gcc gcc libc6-dev
	status=0; \
	$(LONG) -timeout 240m -v ./test/sim -rotate=$(ROTATE) || status=$$?; \
	$(RACE) -count=1 -timeout 240m -cpu 1 -v ./test/sim -rotate=$(ROTATE) -seeds 1 || status=$$?; \
	exit $$status

test-long-differential: ## the part of test-long that compares ringmod with GOPROXY=direct
	$(LONG) -v ./test/differential

# The browser is CHROMIUM, or else chromium on PATH.
CHROMIUM ?= chromium
AXE := .tmp/axe/node_modules/axe-core/axe.min.js
PROVIDER := .tmp/provider/node_modules/oidc-provider/package.json
BROWSER_TEST = $(LONG_SUITE) CHROMIUM='$(CHROMIUM)' go -C test/browser test -count=1 -vet=off
.PHONY: test-browser
test-browser: $(AXE) $(PROVIDER) ## test the web UI in Chromium
	@.ci/need '$(CHROMIUM)' chromium
	$(BROWSER_TEST) -shuffle=on .

# $(call npm-install,DIR) installs the packages of a rule's package.json into DIR. npm verifies them against the
# checksums in the lock file.
define npm-install
	@.ci/need npm npm
	@mkdir -p $(1)
	cp $^ $(1)
	cd $(1) && npm ci --prefer-offline --include=dev --ignore-scripts --no-audit --no-fund
endef

$(AXE): test/browser/axe/package.json test/browser/axe/package-lock.json
	$(call npm-install,.tmp/axe)
	@touch $@

$(PROVIDER): $(addprefix test/browser/provider/,package.json package-lock.json provider.mjs)
	$(call npm-install,.tmp/provider)
	@touch $@

.PHONY: screenshot
screenshot: ## regenerate docs/images/cluster.png, the screenshot in the README
	@.ci/need '$(CHROMIUM)' chromium
	$(BROWSER_TEST) -tags screenshot -run '^TestScreenshot$$' .

# Packages whose behavior differs on Windows, mainly in file and directory handling.
WINDOWS ?= ./ring ./internal/sys/sysfile ./internal/rpc/autokey ./cmd/ringmod/internal/bundle ./internal/config/reload ./cmd/ringmod/internal/winsvc \
	./internal/store ./internal/source/upstream ./gateway ./gateway/publish ./cmd/ringmod/internal/download ./cmd/ringmod/internal/modcache ./cmd/ringmod/internal/proxyclient
# These tests are platform-independent, and their I/O takes minutes under Wine.
WINE_SLOW = ^(TestUsageReportsIdleTimeOfTheLastEvictedVersion|TestStoreSurvivesBitFlipsInTheIndex)$$
# Wine reports volume 0 for an open file that has been renamed, so os.SameFile does not recognize it.
WINE_WRONG = ^TestReadOfBytesCorruptedAfterOpenReturnsErrCorrupt$$/^opened_during_the_fill$$
.PHONY: test-windows
test-windows: ## run the Windows builds of platform-dependent tests under Wine
	@.ci/need wine wine wine64
	RINGMODTEST_SUITE= .ci/wine test -vet=off -timeout 20m -skip '$(WINE_SLOW)|$(WINE_WRONG)' $(WINDOWS)

.PHONY: e2e
e2e: $(BIN)/govulncheck ## test the go command against the real upstream; fails under CI=true if it is unreachable
	$(LONG_SUITE) go test -count=1 -vet=off -timeout 30m -p 1 -run '^TestReal' $(call packages-with,^func TestReal)

# The test logs its seed first. CHAOSSEED=SEED repeats the same faults, but not their timing.
# Every kind of fault occurs at least once, so a run takes at least two minutes.
.PHONY: chaos
chaos: ## inject random faults into a real cluster for CHAOSTIME (default 2m); needs root
	CHAOSTIME=$(CHAOSTIME) CHAOSSEED=$(CHAOSSEED) $(LONG_SUITE) go test -count=1 -v -timeout 0 -run '^TestGuaranteesHoldUnderRandomFaults$$' ./test/chaos

.PHONY: fuzz
fuzz: ## run today's fuzz targets, or all with ROTATE=false, for FUZZTIME each (default 1m)
	@.ci/fuzz $(FUZZTIME) $(ROTATE)

.PHONY: bench
bench: ## run the ring benchmarks, then compare ringmod with nginx
	@.ci/need nginx nginx
	@.ci/need wrk wrk
	go test -run='^$$' -bench=. -benchmem ./ring/...
	go run ./test/bench

.PHONY: observe
observe: ## append the checksum database's current tree head to the shipped observations; needs the network
	go test -count=1 ./internal/consistency/age/observed -run TestEachPairHasASignedHead -record "$$(go env GOPROXY)"

.PHONY: check
check: $(BIN)/buf ## check formatting, proto files and go.mod; compiles nothing
	gofmt -d cmd gateway internal node ring test tools
	$(BIN)/buf lint
	$(BIN)/buf format -d --exit-code
	go mod tidy -diff
	go -C test/browser mod tidy -diff

# Each checkout needs its own cache. Cached findings keep the paths of the first one, which no exclusion matches.
LINT_CACHE = "$${XDG_CACHE_HOME:-$$HOME/.cache}/golangci-lint-$$(pwd | cksum | cut -d ' ' -f 1)"
LINT = $(LESS_GC) GOLANGCI_LINT_CACHE=$(LINT_CACHE) '$(CURDIR)/$(BIN)/golangci-lint' run
.PHONY: lint
lint: check $(BIN)/golangci-lint $(BIN)/deadcode ## run check, then go vet, the style linters, the import rules and deadcode
	$(LINT)
	@dead=$$($(BIN)/deadcode ./cmd/ringmod) && test -z "$$dead" || { echo "$$dead"; echo 'delete these functions, or move them to the tests that use them'; exit 1; }
	cd test/browser && $(LINT) --build-tags screenshot,gitea

.PHONY: fmt
fmt: $(BIN)/golangci-lint $(BIN)/buf ## format Go and proto files
	$(BIN)/golangci-lint fmt
	cd test/browser && '$(CURDIR)/$(BIN)/golangci-lint' fmt
	$(BIN)/buf format -w

# It omits the golden files that record a contract: placement, the access log and the scenarios.
.PHONY: docs
docs: ## update the generated sections of the manual and the expected output of ringmod status; needs only Go
	go test -vet=off -run '^TestGeneratedSections|MatchesGolden|MatchGolden' ./cmd/ringmod ./cmd/ringmod/internal/admincmd ./gateway ./internal/rpc/identity -update

.PHONY: generate
generate: $(BIN)/buf $(BIN)/protoc-gen-go $(BIN)/protoc-gen-go-grpc $(BIN)/helm ## generate the protobuf code, Kubernetes manifests and documentation tables
	$(BIN)/buf generate
	@.ci/manifests $(BIN)/helm
	$(MAKE) docs

.PHONY: checkgenerate
checkgenerate: generate ## fail if generated files in proto/ or deploy/ are out of date
	@changed=$$(git status --porcelain proto deploy); \
	if [[ -n $$changed ]]; then \
		echo "checkgenerate: generated files are out of date; run make generate and commit:" >&2; echo "$$changed" >&2; exit 1; \
	fi

.PHONY: checkdeploy
checkdeploy: $(BIN)/helm $(BIN)/actionlint ## validate the Helm chart, manifests, compose.yaml, workflows and release notes
	$(BIN)/actionlint .github/workflows/*.yml
	@for values in deploy/helm/examples/*.yaml; do $(BIN)/helm lint --strict --quiet deploy/helm -f "$$values"; done
	cd tools/schemas && HELM='$(CURDIR)/$(BIN)/helm' go test ./...
	go -C tools/release test -vet=off .

.PHONY: compat
compat: $(BIN)/buf ## check backward compatibility with the latest release
	@.ci/compat $(RELEASED) '$(EARLIER_RELEASES)' $(BIN) proto program

.PHONY: breaking
breaking: $(BIN)/buf ## check only the proto files for breaking changes
	@.ci/compat $(RELEASED) '$(EARLIER_RELEASES)' $(BIN) proto

.PHONY: vuln
vuln: $(BIN)/govulncheck ## fail if a release build would call code with a known vulnerability
	@.ci/vuln $(BIN)/govulncheck $(RELEASE_GO)

# Releases are reproducible, so the Go toolchain is pinned and downloaded if needed.
# The Debian packages in the image for direct mode are not pinned.
RELEASE_GO ?= go1.26.10
RELEASE_FLAGS ?=
# The repository that publishes the release. The images are named after it, also in the chart.
GITHUB_REPOSITORY ?= ringmod/ringmod
build-release = mkdir -p $(BIN) && go -C tools/release build -o '$(CURDIR)/$(BIN)/release' .
.PHONY: release
release: ## build archives, packages, images, chart, SBOM, notes and checksums into dist/
	@.ci/need mmdebstrap mmdebstrap
	export GOTOOLCHAIN=$(RELEASE_GO); $(build-release) && $(BIN)/release -repository '$(GITHUB_REPOSITORY)' \
		-since $(firstword $(subst :, ,$(lastword $(RELEASES)))) $(RELEASE_FLAGS)

.PHONY: release-test
release-test: ## install, upgrade, run and remove the release artifacts for this architecture; needs root
	@.ci/need mmdebstrap mmdebstrap
	@.ci/need systemd-nspawn systemd-container
	@.ci/need rpm rpm -- skopeo skopeo
	export GOTOOLCHAIN=$(RELEASE_GO); $(build-release) && $(LONG_SUITE) go test -count=1 -v -timeout 60m ./test/release -tool '$(CURDIR)/$(BIN)/release'

.PHONY: kubernetes-test
kubernetes-test: ## install, upgrade and scale the chart on a local Kubernetes cluster; needs root and micromamba
	@.ci/need mmdebstrap mmdebstrap
	export GOTOOLCHAIN=$(RELEASE_GO); $(build-release) && $(BIN)/release -out .tmp/images -platforms linux/$$(go env GOARCH) -parts 'image direct'
	$(LONG_SUITE) IMAGES=$$(realpath .tmp/images/*_image*.tar) .ci/kubernetes go test -count=1 -v -timeout 30m ./test/kubernetes

# go install cannot build Gitea, so it comes only from conda-forge.
GITEA_VERSION := 1.25.5
GITEA := .tmp/conda/gitea-$(GITEA_VERSION)
.PHONY: gitea-test
gitea-test: $(GITEA)/bin/gitea ## fetch private modules from a real Gitea, and sign in through it; needs micromamba
	@.ci/need git git ca-certificates -- ssh openssh-client -- nginx nginx -- '$(CHROMIUM)' chromium
	$(LONG_SUITE) go test -count=1 -vet=off -timeout 20m ./test/gitea -gitea '$(CURDIR)/$<'
	$(BROWSER_TEST) -timeout 20m -tags gitea -run '^TestGitea' . -gitea '$(CURDIR)/$<'

$(GITEA)/bin/gitea:
	micromamba create -qy -p $(GITEA) -c conda-forge gitea=$(GITEA_VERSION) >/dev/null

.PHONY: clean
clean: ## remove build output and installed tools
	rm -rf bin dist .tmp

.PHONY: tools
tools: ## install the pinned tools into .tmp/bin

# $(call tool,name,package,version,conda package) installs a tool. The stamp file includes the version, so the tool
# is installed again only when its version changes. The largest tools take 3 to 8 CPU minutes to build, so they
# come from conda-forge if micromamba is installed. Pin them to a version that conda-forge has.
define tool
tools: $(BIN)/$(1)
$(BIN)/$(1): $(BIN)/.$(1)@$(3) ;
$(BIN)/.$(1)@$(3):
	@mkdir -p $(BIN)
	@rm -f $(BIN)/$(1) $(BIN)/.$(1)@*
	if [[ -n '$(4)' ]] && command -v micromamba >/dev/null && micromamba create -qy -p .tmp/conda/$(1) -c conda-forge $(4)=$(3:v%=%) >/dev/null; then \
		ln -s ../conda/$(1)/bin/$(1) $(BIN)/$(1); \
	else \
		$(LESS_GC) GOBIN='$(CURDIR)/$(BIN)' go install -ldflags=-s $(2)@$(3); \
	fi
	@touch $$@
endef
$(eval $(call tool,buf,github.com/bufbuild/buf/cmd/buf,v1.66.0,buf))
$(eval $(call tool,golangci-lint,github.com/golangci/golangci-lint/v2/cmd/golangci-lint,v2.12.2,golangci-lint))
$(eval $(call tool,helm,helm.sh/helm/v4/cmd/helm,v4.2.0,kubernetes-helm))
$(eval $(call tool,actionlint,github.com/rhysd/actionlint/cmd/actionlint,v1.7.12,actionlint))
$(eval $(call tool,deadcode,golang.org/x/tools/cmd/deadcode,v0.54.0,))
$(eval $(call tool,govulncheck,golang.org/x/vuln/cmd/govulncheck,v1.8.0,))
$(eval $(call tool,versitygw,github.com/versity/versitygw/cmd/versitygw,v1.8.0,))
$(eval $(call tool,fake-gcs-server,github.com/fsouza/fake-gcs-server,v1.56.1,))
$(eval $(call tool,pkgsite,golang.org/x/pkgsite/cmd/pkgsite,v0.6.0,))
$(eval $(call tool,protoc-gen-go,google.golang.org/protobuf/cmd/protoc-gen-go,v1.36.12,))
$(eval $(call tool,protoc-gen-go-grpc,google.golang.org/grpc/cmd/protoc-gen-go-grpc,v1.6.2,))

tools: $(BIN)/azurite-blob
$(BIN)/azurite-blob: $(addprefix internal/archive/archivetest/azurite/,package.json package-lock.json)
	$(call npm-install,.tmp/azurite)
	@mkdir -p $(BIN)
	ln -sf ../azurite/node_modules/.bin/azurite-blob $@
	@touch $@
