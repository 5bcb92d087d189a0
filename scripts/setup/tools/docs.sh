# Tools that build the site and the API reference. Sourced by tool.sh.
# shellcheck shell=bash

tool mdbook from_conda mdbook=0.5.2
tool doxygen from_conda doxygen=1.13.2
# shellcheck disable=SC2046 # One argument for each package.
tool mkdocs from_pypi $(grep -v '^#' scripts/setup/tools/mkdocs.txt)
# TypeDoc needs the compiler's JavaScript API, which the package's TypeScript 7 lacks.
tool typedoc from_npm typedoc@0.28.20 typescript@6.0.3
