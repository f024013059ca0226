# Run by `make lint`. Each line that switches something off says why. What is
# left out on purpose: length limits, repetition, magic numbers,
# wrapping of every error: those are for review.
version: "2"
run:
  timeout: 30m
linters:
  default: none
  enable:
    # correctness
    - bodyclose
    - contextcheck
    - copyloopvar
    - durationcheck
    - errcheck
    - errorlint
    - fatcontext
    - govet
    - ineffassign
    - makezero
    - nilerr
    - nilnesserr
    - noctx
    - reassign
    - staticcheck
    - unused
    - wastedassign
    # shape
    - containedctx
    - depguard
    - errname
    - forbidigo
    - gochecknoinits
    - gocyclo
    - iface
    - importas
    - intrange
    - lll
    - modernize
    - nakedret
    - nolintlint
    - predeclared
    - recvcheck
    - revive
    - sloglint
    - unconvert
    - unparam
    - usestdlibvars
    # tests and prose; tparallel is missing because the rows of a table may well
    # run one after the other in a test that runs beside others
    - godoclint
    - misspell
    - paralleltest
    - testableexamples
    - thelper
    - usetesting
  settings:
    # The first rules are the layers in docs/design/architecture.md. A pattern without a final $
    # matches as a prefix: net also denies net/http. No entry of a list may be a prefix of
    # another, or depguard misses imports.
    depguard:
      rules:
        gateway:
          files: ["${config-path}/{gateway,internal}/**.go", "!$test"]
          deny:
            - pkg: github.com/ringmod/ringmod/node
              desc: code that both roles run belongs in internal
        node:
          files: ["${config-path}/{node,internal}/**.go", "!$test"]
          deny:
            - pkg: github.com/ringmod/ringmod/gateway
              desc: code that both roles run belongs in internal
        command:
          files: ["${config-path}/{gateway,node,internal}/**.go"]
          deny:
            - pkg: github.com/ringmod/ringmod/cmd
              desc: the command is the top layer
        placement:
          list-mode: original # a denied package stays denied although $gostd allows it
          files: ["${config-path}/ring/**.go", "!$test"]
          allow:
            - $gostd
            - github.com/buraksezer/consistent
            - github.com/cespare/xxhash/v2
            - github.com/ringmod/ringmod/internal/target
          deny:
            - pkg: net
              desc: ring performs no I/O
            - pkg: os
              desc: ring performs no I/O
            - pkg: syscall
              desc: ring performs no I/O
            - pkg: log
              desc: ring returns errors instead of logging
            - pkg: time
              desc: ring compares epochs and reads no clock
            - pkg: math/rand
              desc: placement must be the same on every member
        protocol:
          files: ["${config-path}/proto/**.go", "!$test"]
          deny:
            - pkg: github.com/ringmod/ringmod
              desc: proto is the bottom layer
        test:
          files: ["!${config-path}/test/**.go", "!$test"]
          deny:
            - pkg: github.com/ringmod/ringmod/test
              desc: the product does not import its tests
        member:
          files:
            - "!${config-path}/internal/cluster/member/**.go"
            - "!${config-path}/test/sim/traffic_test.go" # wraps member.Transport, whose methods use memberlist's types
          deny:
            - pkg: github.com/hashicorp/memberlist
              desc: only internal/cluster/member uses memberlist
        lru:
          files: ["!${config-path}/internal/work/lru/**.go"]
          deny:
            - pkg: github.com/hashicorp/golang-lru
              desc: use internal/work/lru, whose interfaces keep compile times down
        everywhere:
          files: [$all]
          deny:
            - pkg: log$
              desc: use log/slog
            - pkg: math/rand$
              desc: use math/rand/v2
            - pkg: github.com/golang/protobuf
              desc: use google.golang.org/protobuf
            - pkg: google.golang.org/grpc/test/bufconn
              desc: use internal/testing/memconn, because a cleared deadline of bufconn can still expire
            - pkg: github.com/pkg/errors
              desc: use errors and fmt
            - pkg: github.com/stretchr/testify
              desc: write got, want
            - pkg: go.uber.org/mock
              desc: write a fake
    errcheck:
      check-type-assertions: true
      exclude-functions:
        # Closing what was only read, and connections, cannot lose anything.
        - (io.ReadCloser).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (github.com/ringmod/ringmod/internal/store.File).Close
        # Printing is for people and hashes; what must reach a disk is not
        # printed.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        # A client that has gone shows when the next bytes are written, and
        # there is nobody left to tell.
        - (net/http.ResponseWriter).Write
    forbidigo:
      forbid:
        - pattern: ^print(ln)?$
        - pattern: ^grpc\.Dial(Context)?$
          msg: use grpc.NewClient
        - pattern: ^time\.Sleep$
          msg: wait on a channel or a ticker
        - pattern: ^http\.(DefaultClient|DefaultTransport|DefaultServeMux)$
          msg: two instances in one process must not share it
    gocyclo:
      min-complexity: 25
    importas:
      no-unaliased: true
      alias:
        - pkg: github.com/ringmod/ringmod/proto/ringmod/v1
          alias: ringmodv1
    lll:
      line-length: 160
    nolintlint:
      allow-unused: false
      require-explanation: true
      require-specific: true
    paralleltest:
      ignore-missing-subtests: true # see tparallel
    recvcheck:
      exclusions: ["*.UnmarshalText"]
    revive:
      rules:
        - name: context-as-argument
        - name: error-strings
        - name: exported
        - name: indent-error-flow
        - name: package-comments
        - name: receiver-naming
        - name: superfluous-else
        - name: unexported-return
        - name: var-naming
    sloglint:
      context: scope
      forbidden-keys: [error, time, level, msg, source]
      key-naming-case: snake
      msg-style: lowercased
      no-global: all
      static-msg: true
    staticcheck:
      # QF1001 and QF1008 rewrite conditions and selectors for taste alone.
      # ST1000 repeats revive's package-comments.
      checks: [all, -QF1001, -QF1008, -ST1000]
    thelper:
      tb:
        name: false # t names all three kinds as well as tb does
    usetesting:
      context-background: true
      context-todo: true
  exclusions:
    generated: strict
    rules:
      # The wiring is mostly long literals, which are readable only with one field on each line.
      - path-except: ^cmd/ringmod/daemon/[^/]*$
        linters: [lll]
      - path: _test\.go
        linters: [lll]
      # The strings that tests build are short.
      - path: _test\.go
        linters: [modernize]
        text: stringsbuilder
      # In the bubble of a synctest, Sleep is how time passes.
      - path: _test\.go
        linters: [forbidigo]
        text: time\.Sleep
      # A test that panics, sleeps or leaves a file open harms nobody, and its own
      # time limit ends what hangs.
      - path: (_test\.go|^test/.*|/archivetest/.*)$
        linters: [noctx]
      - path: (_test\.go|^test/.*|/(store|archive)test/.*)$
        linters: [errcheck]
        text: Error return value (is|of `[^`]*(Close|Remove|RemoveAll)` is) not checked
      - path: ^test/
        linters: [forbidigo]
        text: (time\.Sleep|http\.Default)
      - path: _test\.go
        linters: [forbidigo]
        text: http\.Default
      # The rows of the suite are tests, which fail where they are, not where the
      # suite runs them.
      - path: /(store|archive)test/
        linters: [thelper]
formatters:
  enable: [gofumpt, goimports]
  settings:
    goimports:
      local-prefixes: [github.com/ringmod/ringmod]
    gofumpt:
      module-path: github.com/ringmod/ringmod
  exclusions:
    generated: strict
