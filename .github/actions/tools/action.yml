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
    - uses: mamba-org/setup-micromamba@v3
      with: { micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none, generate-run-shell: false }
    # Debian 12 has none of these versions. The compilers use Debian's headers and libraries.
    - shell: bash
      run: |
        micromamba create --yes --prefix /opt/languages --channel conda-forge python=3.15 pip openjdk=25 cmake=4.4
        micromamba create --yes --prefix /opt/gcc --channel conda-forge gcc_impl_linux-64=16 gxx_impl_linux-64=16
        for name in cc gcc c++ g++; do
          printf '#!/bin/sh\nexec /opt/gcc/bin/x86_64-conda-linux-gnu-%s --sysroot=/ "$@"\n' "$name" >"/usr/local/bin/$name"
          chmod +x "/usr/local/bin/$name"
        done
        ln -s /opt/languages/bin/{python3,python3.15,java,javac,jar,keytool,cmake,ctest} /usr/local/bin
    - uses: stCarolas/setup-maven@v5
      with: { maven-version: 3.10.3 }
