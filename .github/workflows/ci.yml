# Runs what every change must pass. release.yml calls it before it publishes.
name: ci
on:
  pull_request:
  push:
    branches: [main]
  workflow_call:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # scripts/setup installs packages of Debian 12. .ci/run pins Rust.
      image: rust:1.100.1-bookworm
      # Tests wait until killed processes are gone, so something must reap orphans. Some make namespaces by `unshare`.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v7
        # The last release's client and C programs come from the history.
        with: { persist-credentials: false, fetch-depth: 0 }
      - uses: ./.github/actions/tools
      - run: .ci/run
      # This suite needs RubyGems' registry, which .ci/run does without.
      - run: CARGO_INCREMENTAL=0 scripts/test/run.sh ruby-otel
      - if: failure()
        uses: actions/upload-artifact@v7
        with: { name: test-logs, path: target/test-logs, overwrite: true }

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with: { persist-credentials: false }
      - uses: ./.github/actions/languages
      - run: brew install redis
      - run: make test-portable
      - if: failure()
        uses: actions/upload-artifact@v7
        with: { name: test-logs-macos, path: target/test-logs, overwrite: true }

  # `make test` needs neither root nor user namespaces, which Ubuntu 24.04 restricts. It installs Redis by itself.
  linux-arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with: { persist-credentials: false }
      - uses: ./.github/actions/languages
      - uses: ./.github/actions/gcc
      - run: make test
      - if: failure()
        uses: actions/upload-artifact@v7
        with: { name: test-logs-linux-arm64, path: target/test-logs, overwrite: true }
