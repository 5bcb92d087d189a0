# What the jobs of GitHub's workflows install, and the tools of their rehearsal. Sourced by tool.sh.
# shellcheck shell=bash disable=SC2154 # tool.sh sets `into`.

# Puts cc, gcc, c++ and g++ into `$into/commands`. They use the system's headers and libraries, and not conda-forge's.
install_gcc() {
    local name platform=64
    [[ "$(uname -m)" == x86_64 ]] || platform="$(uname -m)"
    from_conda {gcc,gxx}"_impl_linux-$platform=$1"
    mkdir "$into/commands"
    for name in cc gcc c++ g++; do
        printf '#!/bin/sh\nexec "%s" --sysroot=/ "$@"\n' "$into/bin/$(uname -m)-conda-linux-gnu-$name" >"$into/commands/$name"
        chmod +x "$into/commands/$name"
    done
}
tool gcc-16 install_gcc 16.2.0

# The rehearsal gives a job the tool NAME-VERSION for each `NAME-version: VERSION` in release.yml.
tool cmake-4.4.4 from_conda cmake=4.4.4
tool go-1.27 install_go 1.27.5
tool node-26 from_npm "node-linux-$(uname -m | sed 's/x86_64/x64/; s/aarch64/arm64/')@26.15.1" npm@11.19.1
tool python-3.15 from_conda 'python=3.15.*' pip

tool gh from_conda gh=2.102.0
# Later versions of twine skip existing files only on PyPI itself.
tool rehearsal from_pypi pyyaml==6.0.5 pypiserver==2.4.3 twine==6.1.0
tool verdaccio from_npm verdaccio@6.10.4
