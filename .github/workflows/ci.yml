name: ci
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read

jobs:
  # What every commit must pass.
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - name: Make room for the builds
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /opt/hostedtoolcache/CodeQL
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build earlier releases.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/setup-go@v7
        with: {go-version: '1.27', cache: false}
      - uses: actions/setup-node@v7
        with: {node-version: '26'}
      - uses: actions/setup-python@v7
        with: {python-version: '3.15'}
      - run: rustup toolchain install 1.100.1 --profile minimal --component clippy,rustfmt && rustup default 1.100.1
      - name: Choose a compiler for C23
        run: sudo ln -sf gcc-14 /usr/bin/cc
      - name: Let root use the clone
        run: sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
      # Root installs packages, and injects all kinds of faults.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run
        env:
          # With cgroup 2, the runner's own group cannot have children with a memory limit.
          RAFTMAP_TEST_CGROUP: /sys/fs/cgroup

  platforms:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {os: ubuntu-24.04-arm, script: .ci/run tests simulator torture}
          - {os: macos-15, script: tests/platforms/macos}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      # Fault injection builds one of its checkers with Go.
      - uses: actions/setup-go@v7
        if: runner.os == 'Linux'
        with: {go-version: '1.27', cache: false}
      - run: rustup toolchain install 1.100.1 --profile minimal --component clippy,rustfmt && rustup default 1.100.1
      - name: Choose a compiler for C23
        if: runner.os == 'Linux'
        run: sudo ln -sf gcc-14 /usr/bin/cc
      - run: ${{ matrix.script }}
