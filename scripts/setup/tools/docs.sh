# Tools that build the site and the API reference, and the frameworks of the manual's examples. Sourced by tool.sh.
# shellcheck shell=bash

tool mdbook from_conda mdbook=0.5.2
tool doxygen from_conda doxygen=1.13.2
# shellcheck disable=SC2046 # One argument for each package.
tool mkdocs from_pypi $(grep -v '^#' scripts/setup/tools/mkdocs.txt)
# TypeDoc needs the compiler's JavaScript API, which the package's TypeScript 7 lacks.
tool typedoc from_npm typedoc@0.28.20 typescript@6.0.3
tool nestjs from_npm @nestjs/{common,core,platform-express}@12.9.0 reflect-metadata@0.2.2 rxjs@7.8.2 @types/node@26.6.13
tool nextjs from_npm next@16.5.3 {react,react-dom}@19.3.1 typescript@7.1.2 @types/node@26.6.13 @types/react@19.3.5
