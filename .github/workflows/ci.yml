name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        # A change gets the parts of .ci/run as three jobs. A nightly or manual run gets the full tier, and new seeds.
        parts: ${{ fromJSON((github.event_name == 'push' || github.event_name == 'pull_request') && '["static", "tests backends", "race torture"]' || '["-full", "seeds"]') }}
    runs-on: ubuntu-latest
    # As root on Debian, test.sh installs the servers and programs that it needs.
    container:
      image: golang:1.26-bookworm
      options: --init --shm-size=1g
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the API check and the upgrade tests build the released commits
      - uses: actions/cache@v4
        with:
          path: |
            /go/pkg/mod
            ~/.cache/go-build
            ~/.cache/golangci-lint
          # Each job builds with different flags, and only one job can save a key.
          key: go-${{ matrix.parts }}-${{ hashFiles('**/go.sum') }}
      # With it, test.sh installs MongoDB and moto, which Debian lacks.
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.parts != 'static'
        with:
          init-shell: none
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install what the manual's site needs
        if: matrix.parts == '-full'
        run: apt-get update && apt-get install -y --no-install-recommends python3-venv
      - run: .ci/run ${{ matrix.parts }}

  short:
    strategy:
      fail-fast: false
      matrix:
        system: [macos-latest, windows-latest]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 30
    steps:
      - name: Keep the line endings of test data
        run: git config --global core.autocrlf false
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - run: go test -short ./...
