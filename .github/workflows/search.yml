# Looks for bugs with new seeds and the newest dependencies. It blocks no change.
name: search
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  search:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      # As in ci.yml, but with the newest Rust.
      image: rust:bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v7
        with: { persist-credentials: false }
      - uses: ./.github/actions/tools
      - run: make search
      - if: ${{ !cancelled() }}
        run: make model
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: findings
          path: |
            target/test-logs
            target/fuzz/found
