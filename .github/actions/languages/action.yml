name: languages
description: Gives a runner without a container the versions of Rust, Python and Node that the job `test` of ci.yml has.
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with: { python-version: "3.15" }
    - uses: actions/setup-node@v6
      with: { node-version: 26.15.1 }
    - shell: bash
      run: |
        rustup toolchain install --profile minimal --no-self-update 1.100.1
        rustup default 1.100.1
        # Incremental compilation only slows down a build in a fresh clone.
        echo CARGO_INCREMENTAL=0 >>"$GITHUB_ENV"
        # If Node's native module did not load, its tests would otherwise pass on WebAssembly.
        echo FENCELOCK_MODULE=native >>"$GITHUB_ENV"
