name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/highwater-tools
            ~/.cache/highwater-interop
            ~/.cargo/registry
          key: tools-${{ hashFiles('Cargo.lock', 'scripts/lib/prepare', 'tests/kit/environments.py') }}
          restore-keys: tools-
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      # The toolchain of rust-toolchain.toml.
      - run: rustup toolchain install
      - run: .ci/run
