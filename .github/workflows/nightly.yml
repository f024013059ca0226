name: Nightly
on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:
permissions:
  contents: read
jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      targets: ${{ steps.list.outputs.targets }}
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - id: list
        run: echo "targets=$(.ci/nightly --list | jq -cR 'split(" ")')" >>"$GITHUB_OUTPUT"
  run: # each suite gets an idle machine
    needs: list
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        target: ${{ fromJSON(needs.list.outputs.targets) }}
    container:
      image: golang:1.26-bookworm
      options: --privileged --init --volume /tmp # tests create namespaces and mounts
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0, persist-credentials: false} # make compat builds earlier releases
      - uses: ./.github/actions/setup
      - if: matrix.target == 'fuzz'
        uses: actions/cache/restore@v4
        with:
          path: ~/.cache/go-build/fuzz
          key: fuzz-corpus-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: fuzz-corpus-
      - run: .ci/nightly "$TARGET"
        env:
          TARGET: ${{ matrix.target }}
      - if: always() && matrix.target == 'fuzz'
        uses: actions/cache/save@v4
        with:
          path: ~/.cache/go-build/fuzz
          key: fuzz-corpus-${{ github.run_id }}-${{ github.run_attempt }}
      - if: failure() && matrix.target == 'fuzz'
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-inputs-${{ github.run_attempt }}
          path: '**/testdata/fuzz'
