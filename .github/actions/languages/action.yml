name: languages
description: Gives a runner without a container the versions of Rust, Python and Node that the job `test` of ci.yml has.
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with: { python-version: "3.11" }
    - uses: actions/setup-node@v6
      with: { node-version: 20.20.2 }
    - shell: bash
      run: |
        rustup toolchain install --profile minimal --no-self-update 1.95.0
        rustup default 1.95.0
        # Incremental compilation only slows down a build in a fresh clone.
        echo CARGO_INCREMENTAL=0 >>"$GITHUB_ENV"
        # If Node's native module did not load, its tests would otherwise pass on WebAssembly.
        echo FENCELOCK_MODULE=native >>"$GITHUB_ENV"
