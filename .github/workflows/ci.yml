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

# The Linux jobs run as root on Debian, where test.sh installs the servers and programs that it needs.
# They fetch the whole history, because the API check and the upgrade tests build released commits.
jobs:
  change:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    strategy:
      fail-fast: false
      matrix:
        parts: [static, tests backends, corerace torture]
    runs-on: ubuntu-latest
    container:
      image: golang:1.27-bookworm
      options: --init --shm-size=1g
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache: ${{ matrix.parts }}
      - run: .ci/run ${{ matrix.parts }}

  full:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        part:
          - full-bus
          - full-engine
          - full-storages
          - full-mongodb
          - full-transactions
          - full-transports
          - full-brokers
          - full-rocketmq
          - full-pulsar
          - full-services
          - full-frameworks
          - full-upgrade
          - full-torture
          - full-timed
          - full-current
    runs-on: ubuntu-latest
    container:
      image: golang:1.27-bookworm
      options: --init --shm-size=1g
    timeout-minutes: 60 # 20 minutes of tests, and the installations and builds of a job without a cache
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      # The part brokers builds the clients with and without the race detector, so its cache serves most other parts.
      - uses: ./.github/actions/setup
        with:
          cache: ${{ contains('full-current full-frameworks full-upgrade', matrix.part) && matrix.part || 'parts' }}
          save: ${{ contains('full-brokers full-current full-frameworks full-upgrade', matrix.part) }}
      - name: Cache MySQL and Pulsar, which the part brokers does not install
        if: contains('full-storages full-transports full-pulsar full-torture', matrix.part)
        uses: actions/cache@v4
        with:
          path: |
            ~/.cache/gocap-jars
            ~/.cache/gocap-conda
          key: servers-${{ matrix.part }}-${{ hashFiles('internal/testkit/testenv/*') }}
      - run: GOCAP_FULL_OUTPUT=/tmp/${{ matrix.part }}.log .ci/run ${{ matrix.part }}
      - name: Keep the output of the tests
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.part }}
          path: /tmp/${{ matrix.part }}.log
          overwrite: true

  guarantees:
    needs: full
    runs-on: ubuntu-latest
    container:
      image: golang:1.27-bookworm
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache: tests backends
          save: false
      - uses: actions/download-artifact@v4
        with:
          pattern: full-*
          path: /tmp/parts
      - run: cat /tmp/parts/*/*.log >/tmp/full.log
      - run: GOCAP_FULL_OUTPUT=/tmp/full.log .ci/run guarantees

  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        include:
          - { parts: static nocgo systems installs site, cache: static, save: false }
          - { parts: bench coverage, cache: tests backends, save: false }
          - { parts: race, cache: corerace torture, save: false }
          - { parts: seeds, cache: tests backends, save: false }
          - { parts: fuzz, cache: fuzz, save: true }
    runs-on: ubuntu-latest
    container:
      image: golang:1.27-bookworm
      options: --init --shm-size=1g
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache: ${{ matrix.cache }}
          save: ${{ matrix.save }}
      - name: Install what the manual's site needs
        if: contains(matrix.parts, 'site')
        run: apt-get update && apt-get install -y --no-install-recommends python3-venv
      - run: .ci/run ${{ matrix.parts }}
      - name: Keep the inputs that have failed
        if: failure() && matrix.parts == 'fuzz'
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-inputs
          path: "**/testdata/fuzz/"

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
          go-version: "1.27"
      - run: go test -short ./...

  # It runs once the repository's owner has turned it on; see "Releasing" in docs/internals/testing.md.
  pages:
    if: github.event_name == 'push' && vars.PUBLISH_MANUAL == 'true'
    needs: change
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: read
      pages: write
      id-token: write
    concurrency: pages
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - uses: actions/checkout@v4
      - run: .ci/site
      - uses: actions/upload-pages-artifact@v3
        with:
          path: _site
      - id: deploy
        uses: actions/deploy-pages@v4
