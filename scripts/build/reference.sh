#!/usr/bin/env bash
# Generates the API references for Python, Node and C from the sources, and fails for a public name without a description.
#   reference.sh FOLDER    writes them into python, node and c in this folder, which is an absolute path
#   reference.sh --check   only looks for such names; needs .venv
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
[[ "${1:-}" == /* || "${1:-}" == --check ]] || fail "usage: reference.sh /FOLDER | --check"
settings=scripts/build/reference
scripts/setup/setup.sh node
doxygen="$(tool_folder doxygen)/bin/doxygen"
typedoc="$(tool_folder typedoc)/node_modules/.bin/typedoc"

if [[ "$1" == --check ]]; then
    "$VENV/bin/python" "$settings/python_names.py"
    REFERENCE_FOLDER="$CARGO_TARGET_DIR/doxygen" "$doxygen" "$settings/Doxyfile"
    "$typedoc" --options "$settings/typedoc.json" --emit none
    exit
fi

python="$(tool_folder mkdocs)/bin/python"
"$python" "$settings/python_names.py"
mkdir -p "$1"
REFERENCE_FOLDER="$1/c" "$doxygen" "$settings/Doxyfile"
"$typedoc" --options "$settings/typedoc.json" --out "$1/node"
# mkdocstrings looks on PATH for ruff, which breaks long signatures into lines.
PATH="$(dirname "$python"):$PATH" quiet "$python" -m mkdocs build --config-file "$settings/mkdocs.yml" --site-dir "$1/python"
