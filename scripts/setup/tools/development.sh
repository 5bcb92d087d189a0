# Tools that build and audit the packages. Sourced by tool.sh.
# shellcheck shell=bash

tool actionlint from_conda --no-deps actionlint=1.7.12
tool cargo-audit from_conda cargo-audit=0.22.1
tool cargo-deny from_conda cargo-deny=0.19.0
# The format of coverage data changes with LLVM, so the version has to be that of rustc.
tool llvm-tools from_conda "llvm-tools=$(rustc -vV 2>/dev/null | sed -nE 's/^LLVM version: ([0-9]+).*/\1/p')"
tool meson from_pypi meson==1.13.1
tool pip-audit from_pypi pip-audit==2.10.1
tool twine from_pypi twine==7.0.0
tool uv from_pypi uv==0.14.1

# For the rehearsal of a release: local registries, and what GitHub's runners have.
tool gh from_conda gh=2.102.0
tool plain-python-3.15 from_conda 'python=3.15.*' pip
tool plain-python-3.15t from_conda 'python=3.15.*=*_cp315t' pip
# Later versions of twine skip existing files only on PyPI itself.
tool rehearsal from_pypi pyyaml==6.0.5 pypiserver==2.4.3 twine==6.1.0
tool verdaccio from_npm verdaccio@6.10.4
