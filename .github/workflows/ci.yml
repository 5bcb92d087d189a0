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
    timeout-minutes: 60
    container:
      # scripts/setup installs packages of Debian 12, whose Python is 3.11. A later Rust may bring new lints of clippy.
      image: rust:1.95-bookworm
      # Tests wait until killed processes are gone, so something must reap orphans. Some make namespaces by `unshare`.
      options: --init --privileged
    steps:
      # The upgrade test builds the last release from the history.
      - uses: actions/checkout@v7
        with: { fetch-depth: 0, persist-credentials: false }
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install --yes --no-install-recommends python3 python3-venv
      - run: rustup component add clippy rustfmt
      - uses: actions/setup-node@v6
        with: { node-version: 20 }
      - uses: mamba-org/setup-micromamba@v2
        with: { micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none, generate-run-shell: false }
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v7
        with: { name: test-logs, path: target/test-logs }
