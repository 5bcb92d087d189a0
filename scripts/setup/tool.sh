#!/usr/bin/env bash
# Installs tools and servers that are missing. The files in tools/ declare each one, with its version.
#   tool.sh NAME…    installs these, and prints the folder of each (nothing for a Debian package)
#   tool.sh --list   prints all names
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
[[ "${BASH_VERSINFO[0]}" -ge 4 ]] || fail "this needs bash 4 or later; make demo and make test do not"
declare -A recipes=() folders=() probes=()

# tool NAME COMMAND…: declares a tool. COMMAND installs it into the empty folder $into, and runs again when its words change.
tool() { recipes[$1]="$(printf '%q ' "${@:2}")"; }

# debian_package NAME COMMAND…: declares a Debian package. COMMAND succeeds if the machine has an equivalent.
debian_package() { probes[$1]="$(printf '%q ' "${@:2}")"; }

from_conda() { conda_forge "$into" "$@"; }
from_go() { GOBIN="$into/bin" "$GO" install "$@"; }
from_npm() { npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$into" "$@"; }
from_pypi() { python3 -m venv "$into" && "$into/bin/pip" install --quiet --disable-pip-version-check --no-compile "$@"; }

for file in scripts/setup/tools/*.sh; do
    # shellcheck source=/dev/null
    source "$file"
done

install_debian_packages() (
    # Parts of a test run are set up in parallel, and apt's policy file is shared.
    lock "$TOOLS/debian.lock"
    missing=()
    for name in "$@"; do
        [[ -z "${probes[$name]:-}" ]] || eval "${probes[$name]}" >/dev/null 2>&1 || missing+=("$name")
    done
    [[ ${#missing[@]} == 0 ]] || debian "${missing[@]}"
)

install_tool() (
    into="${folders[$1]:-$TOOLS/$1}"
    lock "$TOOLS/$1.lock"
    if [[ "$(cat "$into/.recipe" 2>/dev/null)" != "${recipes[$1]}" ]]; then
        say "installing $1" >&2
        rm -rf "$into"
        mkdir -p "$into"
        eval "${recipes[$1]}" >&2
        echo "${recipes[$1]}" >"$into/.recipe"
    fi
    echo "$into"
)

if [[ "${1:---list}" == --list ]]; then
    printf '%s\n' "${!recipes[@]}" "${!probes[@]}" | sort
    exit
fi
for name in "$@"; do
    [[ -n "${recipes[$name]:-}${probes[$name]:-}" ]] || fail "there is no tool $name; scripts/setup/tool.sh --list prints the names"
done
mkdir -p "$TOOLS"
install_debian_packages "$@"
for name in "$@"; do
    [[ -z "${recipes[$name]:-}" ]] || install_tool "$name"
done
