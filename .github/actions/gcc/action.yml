name: gcc
description: Installs GCC 16 on Linux. The compilers of Debian 12 and Ubuntu 24.04 lack `-std=c23`.
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v3
      with: { init-shell: none, generate-run-shell: false }
    - shell: bash
      run: |
        folder="$(scripts/setup/tool.sh gcc-16)"
        echo "$folder/commands" >>"$GITHUB_PATH"
