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
