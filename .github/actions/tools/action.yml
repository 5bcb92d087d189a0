name: tools
description: Adds what the scripts don't install themselves to Rust's image.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        apt-get update && apt-get install --yes --no-install-recommends python3 python3-venv
    - uses: actions/setup-node@v6
      with: { node-version: 20.20.2 }
    - uses: mamba-org/setup-micromamba@v3
      with: { micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none, generate-run-shell: false }
