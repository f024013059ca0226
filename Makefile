# Everything that people and CI do here. It needs go and make; the tools are
# built from the versions below, the C compiler and the bench's programs come
# from apt-get where they are missing and we are root (.ci/need).
SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
.DELETE_ON_ERROR:
MAKEFLAGS += --warn-undefined-variables --no-builtin-rules --no-print-directory
.DEFAULT_GOAL := all

BIN := .tmp/bin

# time for each fuzz target
FUZZTIME ?= 30s
# time and seed for `chaos`; no seed: another one each time
CHAOSTIME ?= 2m
CHAOSSEED ?=
# the last commit that was released: what users had then goes on working
RELEASED ?= 52e65920971c4c18add674e3e8621fdefc176d45
# the first release: its data directories, bundles and configuration files must still open
FIRST_RELEASED := 8423adcbbad967ea331b69e637af7fc892de2bb0

# Without it the tests of alerts and dashboard are skipped, but not in CI.
need-prometheus = .ci/need promtool prometheus || [[ $${CI:-} != true ]]

.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "%-14s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

.PHONY: all
all: build test lint ## build, test and lint (what `make` does)

.PHONY: build
build: ## build everything, the static binary into bin/
	go build ./...
	CGO_ENABLED=0 go build -trimpath -o bin/ringmod ./cmd/ringmod

# With cmd/ringmod/default.pgo everything would be compiled twice; go vet is part of lint.
.PHONY: test
test: ## run the short tests of all packages; needs no network, takes 7 minutes on two cores
	@.ci/need git git ca-certificates
	@.ci/need curl curl ca-certificates
	@.ci/need zip zip
	@$(need-prometheus)
	go test -pgo=off -vet=off -shuffle=on -short -timeout 20m ./...

# The race detector needs cgo, hence the C compiler. Package test has the product in other processes, without it.
# Packages that use testing/synctest get one processor each: two timers of one bubble that fire at once, on two of
# them, crash the race detector of Go 1.26 (both run in the context of the bubble, see unlockAndRun in
# runtime/time.go). test/bench has no such two, and loads real servers.
RACE = CGO_ENABLED=1 go test -race -pgo=off -vet=off -shuffle=on -short -timeout 20m
PACKAGES = $$(go list -f '{{.ImportPath}} {{.TestImports}} {{.XTestImports}}' ./... | awk '!/^[^ ]*\/test\/(chaos|ci|cli|cluster|deploy|proxy|storage) / && $(1)(/testing\/synctest/ && !/test\/bench /) {print $$1}')
.PHONY: race
race: ## test all packages but test with the race detector
	@.ci/need gcc gcc libc6-dev
	@.ci/need git git ca-certificates
	status=0; $(RACE) -cpu 1 $(call PACKAGES,) || status=$$?; $(RACE) $(call PACKAGES,!) || status=$$?; exit $$status

# Without the race detector, but for some seeds of the simulator: it would make the long
# suites several times longer and falsify what they measure, memory above all.
.PHONY: test-long
test-long: $(BIN)/versitygw $(BIN)/pkgsite ## the long suites too; needs no network
	@.ci/need gcc gcc libc6-dev
	@$(need-prometheus)
	go test -count=1 -pgo=off -timeout 60m -skip '^TestReal' ./...
	CGO_ENABLED=1 go test -race -count=1 -pgo=off -timeout 60m -run '^TestSeeds' ./test/sim -seeds 25

# What differs on Windows: the files of the store, and the folders of upstream.
WINDOWS ?= ./ring ./internal/sysfile ./cmd/ringmod/internal/bundle ./internal/config/reload ./cmd/ringmod/internal/winsvc \
	./node/store ./node/upstream ./gateway ./gateway/publish
# They read and write very much, which takes minutes there, and know of no system.
WINDOWSSKIP = ^(TestUnusedTimeOfWhatGoes|TestFlippedIndex)$$
.PHONY: test-windows
test-windows: ## test $(WINDOWS) as Windows programs, under wine
	@.ci/need wine wine wine64
	.ci/wine test -pgo=off -vet=off -short -timeout 20m -skip '$(WINDOWSSKIP)' $(WINDOWS)

.PHONY: e2e
e2e: ## the real go command against the real upstream; under CI=true an unreachable one fails
	go test -count=1 -pgo=off -timeout 30m -run '^TestReal' ./test/...

# The log of the test begins with the seed: make chaos CHAOSSEED=… draws the
# same faults again, though not the same moments. Each kind happens once at least,
# which takes two minutes, however short CHAOSTIME is.
.PHONY: chaos
chaos: ## random faults on a cluster of real processes for CHAOSTIME, 2m by default; needs root
	CHAOSTIME=$(CHAOSTIME) CHAOSSEED=$(CHAOSSEED) go test -count=1 -v -timeout 0 -run '^TestChaos$$' ./test/chaos

.PHONY: fuzz
fuzz: ## each fuzz target for FUZZTIME, 30s by default
	@.ci/fuzz $(FUZZTIME)

.PHONY: bench
bench: ## benchmarks of ring, then ringmod beside nginx
	@.ci/need nginx nginx
	@.ci/need wrk wrk
	go test -run='^$$' -bench=. -benchmem ./ring/...
	go run ./test/bench

.PHONY: profile
profile: ## draw up cmd/ringmod/default.pgo, by which go build makes hits and verification cheaper
	@.ci/need nginx nginx
	@.ci/need wrk wrk
	go run ./test/bench -rows cluster,near -runs 2 -time 5s -profile cmd/ringmod/default.pgo

.PHONY: lint
lint: $(BIN)/golangci-lint $(BIN)/buf ## check style, dependency direction, proto and go.mod
	$(BIN)/golangci-lint run
	$(BIN)/buf lint
	$(BIN)/buf format -d --exit-code
	go mod tidy -diff

.PHONY: fmt
fmt: $(BIN)/golangci-lint $(BIN)/buf ## format Go and proto
	$(BIN)/golangci-lint fmt
	$(BIN)/buf format -w

.PHONY: generate
generate: $(BIN)/buf $(BIN)/protoc-gen-go $(BIN)/protoc-gen-go-grpc $(BIN)/helm ## generate Go from proto, manifests from the chart, and tables of the docs
	$(BIN)/buf generate
	@.ci/manifests $(BIN)/helm
	WRITE_DOCS=1 go test -count=1 -pgo=off -run '^TestGeneratedTables$$' ./cmd/ringmod

.PHONY: checkgenerate
checkgenerate: generate ## fail when proto/ or the manifests are not what is committed
	@changed=$$(git status --porcelain proto deploy); \
	if [[ -n $$changed ]]; then \
		echo "checkgenerate: run make generate and commit:" >&2; echo "$$changed" >&2; exit 1; \
	fi

.PHONY: checkdeploy
checkdeploy: $(BIN)/helm ## hold the chart, the manifests and compose.yaml to the types and schemas of what reads them
	@for values in deploy/helm/examples/*.yaml; do $(BIN)/helm lint --strict --quiet deploy/helm -f "$$values"; done
	cd tools/schemas && HELM='$(CURDIR)/$(BIN)/helm' go test ./...

.PHONY: compat
compat: $(BIN)/buf ## fail when users of the last release would lose something
	@.ci/compat $(RELEASED) $(FIRST_RELEASED) $(BIN) proto program

.PHONY: breaking
breaking: $(BIN)/buf ## the part of compat that is about proto
	@.ci/compat $(RELEASED) $(FIRST_RELEASED) $(BIN) proto

.PHONY: vuln
vuln: $(BIN)/govulncheck ## fail if a release would call code with a known vulnerability
	@.ci/vuln $(BIN)/govulncheck $(RELEASE_GO)

# The same commit gives the same bytes, so it says which Go compiles, and has that fetched where
# another one is installed. The Debian packages in the image for direct are those of the day.
RELEASE_GO ?= go1.26.10
RELEASE_FLAGS ?=
build-release = mkdir -p $(BIN) && go -C tools/release build -o '$(CURDIR)/$(BIN)/release' .
.PHONY: release
release: ## archives, packages, images, SBOM, notes and checksums of this commit into dist/
	@.ci/need mmdebstrap mmdebstrap
	export GOTOOLCHAIN=$(RELEASE_GO); $(build-release) && $(BIN)/release -since $(RELEASED) $(RELEASE_FLAGS)

.PHONY: release-test
release-test: ## install, upgrade, run and remove what release makes, on this machine's processor; needs root
	@.ci/need mmdebstrap mmdebstrap
	@.ci/need systemd-nspawn systemd-container
	@.ci/need rpm rpm
	export GOTOOLCHAIN=$(RELEASE_GO); $(build-release) && go test -count=1 -pgo=off -v ./test/release -tool '$(CURDIR)/$(BIN)/release'

.PHONY: kubernetes-test
kubernetes-test: ## install, upgrade, grow and shrink the chart on a real Kubernetes on this machine; needs root
	export GOTOOLCHAIN=$(RELEASE_GO); $(build-release) && $(BIN)/release -out .tmp/images -platforms linux/$$(go env GOARCH) -parts image
	IMAGES=$$(realpath .tmp/images/*_image.tar) .ci/kubernetes go test -count=1 -pgo=off -v -timeout 30m ./test/kubernetes

.PHONY: clean
clean: ## remove what make has built, the tools included
	rm -rf bin dist .tmp

.PHONY: tools
tools: ## install the pinned tools into .tmp/bin

# $(call tool,name,package,version): a stamp that carries the version stands for
# the binary, so that a tool is built once and again when its version changes.
define tool
tools: $(BIN)/$(1)
$(BIN)/$(1): $(BIN)/.$(1)@$(3) ;
$(BIN)/.$(1)@$(3):
	@mkdir -p $(BIN)
	@rm -f $(BIN)/.$(1)@*
	GOBIN='$(CURDIR)/$(BIN)' go install $(2)@$(3)
	@touch $$@
endef
$(eval $(call tool,buf,github.com/bufbuild/buf/cmd/buf,v1.73.0))
$(eval $(call tool,golangci-lint,github.com/golangci/golangci-lint/v2/cmd/golangci-lint,v2.15.0))
$(eval $(call tool,govulncheck,golang.org/x/vuln/cmd/govulncheck,v1.8.0))
$(eval $(call tool,versitygw,github.com/versity/versitygw/cmd/versitygw,v1.8.0))
$(eval $(call tool,pkgsite,golang.org/x/pkgsite/cmd/pkgsite,v0.6.0))
$(eval $(call tool,protoc-gen-go,google.golang.org/protobuf/cmd/protoc-gen-go,v1.36.12))
$(eval $(call tool,protoc-gen-go-grpc,google.golang.org/grpc/cmd/protoc-gen-go-grpc,v1.6.2))

# Helm takes 8 minutes of processor time to build, and 15 MB from conda-forge, where there is micromamba.
HELM := 4.2.0
tools: $(BIN)/helm
$(BIN)/helm: $(BIN)/.helm@v$(HELM) ;
$(BIN)/.helm@v$(HELM):
	@mkdir -p $(BIN)
	@rm -f $(BIN)/.helm@*
	if command -v micromamba >/dev/null && micromamba create -qy -p .tmp/helm -c conda-forge kubernetes-helm=$(HELM) >/dev/null; then \
		ln -sf ../helm/bin/helm $(BIN)/helm; \
	else \
		GOBIN='$(CURDIR)/$(BIN)' go install helm.sh/helm/v4/cmd/helm@v$(HELM); \
	fi
	@touch $@
