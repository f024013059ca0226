name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      jobs: ${{ steps.list.outputs.jobs }}
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - id: list
        run: echo "jobs=$(.ci/run --list | jq -cR 'split(" ")')" >>"$GITHUB_OUTPUT"
  run:
    needs: list
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        job: ${{ fromJSON(needs.list.outputs.jobs) }}
    timeout-minutes: 90
    container:
      image: golang:1.26-bookworm
      options: --privileged --init --volume /tmp # tests create namespaces and mounts
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0, persist-credentials: false} # make compat builds earlier releases
      - uses: ./.github/actions/setup
      - id: go
        run: echo "version=$(go env GOVERSION)" >>"$GITHUB_OUTPUT"
      # The key omits the commit: a cache for each would soon evict the fuzz corpus.
      - uses: actions/cache@v4
        with:
          key: ${{ matrix.job }}-${{ steps.go.outputs.version }}-${{ hashFiles('**/go.sum', 'Makefile', 'releases.txt') }}
          path: |
            /go/pkg/mod
            ~/.cache/go-build
            ~/.cache/golangci-lint-*
            ~/.cache/ringmod-test
            .tmp/bin
            .tmp/conda
      - run: .ci/run "$JOB"
        env:
          JOB: ${{ matrix.job }}
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-go@v6 # also caches modules and builds
        with: {go-version: '1.26'}
      - run: PATH=/usr/bin:/bin:$PATH make test # with Apple's make, bash and git
