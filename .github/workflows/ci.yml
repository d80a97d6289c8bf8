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

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # A push or pull request runs the gate. The nightly run, and one that is started by hand, runs `make matrix`. That
  # is split, because a job may take only six hours.
  checks:
    strategy:
      fail-fast: false
      matrix:
        mode: ${{ fromJSON((github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && '["sweeps", "rest"]' || '["gate"]') }}
    env:
      MODE: ${{ matrix.mode }}
    runs-on: ubuntu-24.04
    # The tests are written for Debian's packages. --init reaps the processes that crash tests leave behind. With
    # 8 GB of shared memory free, .ci/run keeps the test databases there. Tests also run programs from there, which
    # Docker's own mount of /dev/shm forbids.
    container:
      image: debian:12
      options: --init --tmpfs /dev/shm:rw,exec,size=10g
    # .ci/run stops itself earlier, and prints what failed.
    timeout-minutes: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && 355 || 70 }}
    steps:
      - name: Install what the following actions need
        run: |
          apt-get update -q
          apt-get install -q -y --no-install-recommends bzip2 ca-certificates curl git
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the API check and the upgrade tests build earlier releases
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache-dependency-path: "**/go.sum"
      - uses: mamba-org/setup-micromamba@v2
        if: env.MODE != 'gate'
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - name: Find the latest release of Go
        if: env.MODE == 'rest'
        run: |
          curl -fsS -o "$RUNNER_TEMP/version" 'https://go.dev/VERSION?m=text'
          echo "NEWEST_GO=$(head -n 1 "$RUNNER_TEMP/version")" >>"$GITHUB_ENV"
      - run: .ci/run "$MODE"

  build:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
      - name: Build the library and the CLI
        run: go build ./...
      - run: go run ./cmd/daybook --help
