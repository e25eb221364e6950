name: ci
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        include:
          # Root installs packages, and injects all kinds of faults.
          - {os: ubuntu-24.04, script: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/core}
          - {os: ubuntu-24.04-arm, script: .ci/core tests simulator torture}
          - {os: macos-15, script: tests/platforms/macos}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build earlier releases.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.os == 'ubuntu-24.04'
      - run: rustup toolchain install 1.95.0 --profile minimal --component clippy,rustfmt && rustup default 1.95.0
      - run: ${{ matrix.script }}
