name: tools
description: Adds what the scripts don't install themselves to Rust's image.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
    - uses: actions/setup-node@v6
      with: { node-version: 26.15.1 }
    # This also installs micromamba.
    - uses: ./.github/actions/gcc
    # Debian 12 has none of these versions.
    - shell: bash
      run: |
        micromamba create --yes --prefix /opt/languages --channel conda-forge python=3.15 pip openjdk=25 cmake=4.4
        ln -s /opt/languages/bin/{python3,python3.15,java,javac,jar,keytool,cmake,ctest} /usr/local/bin
    - uses: stCarolas/setup-maven@v5
      with: { maven-version: 3.10.3 }
