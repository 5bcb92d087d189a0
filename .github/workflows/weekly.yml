# Runs `make test-all` and `make release-check`, which includes the audit of the dependencies. It blocks no change.
name: weekly
on:
  schedule:
    - cron: "43 3 * * 0"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  suites:
    strategy:
      fail-fast: false
      # GitHub ends a job after six hours, so `split --number` gives each job a share of a group's suites.
      # `r` deals them out in turn. `l` keeps neighbours together, as those of a release share its packages.
      matrix:
        include:
          - { group: test-all, share: r/1/4 }
          - { group: test-all, share: r/2/4 }
          - { group: test-all, share: r/3/4 }
          - { group: test-all, share: r/4/4 }
          - { group: release-check, share: l/1/2 }
          - { group: release-check, share: l/2/2 }
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      # As in ci.yml.
      image: rust:1.100.1-bookworm
      options: --init --privileged
    env:
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v7
        # The last release's client and C programs come from the history.
        with: { persist-credentials: false, fetch-depth: 0 }
      - uses: ./.github/actions/tools
      - run: scripts/setup/setup.sh all rails lint_rust
      - shell: bash
        # This leaves time to upload the logs.
        timeout-minutes: 330
        run: |
          scripts/test/run.sh --help | sed -n 's/^${{ matrix.group }}: //p' | tr ' ' '\n' >target/suites
          split --number=${{ matrix.share }} target/suites | xargs scripts/test/run.sh
      - if: failure()
        uses: actions/upload-artifact@v7
        with: { name: "test-logs-${{ strategy.job-index }}", path: target/test-logs, overwrite: true }
