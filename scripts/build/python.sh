#!/usr/bin/env bash
# Installs the Python package into .venv as its users do, if a source has changed. FENCELOCK_PROFILE is cargo's profile.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
profile="${FENCELOCK_PROFILE:-dev}" stamp="$VENV/.package-stamp"

# Prints a hash of everything that the package is built from.
fingerprint() {
    {
        "$VENV/bin/python" --version
        rustc --version
        find Cargo.toml Cargo.lock core/Cargo.toml core/src bindings/bridge python \
            \( -name target -o -name tests -o -name __pycache__ -o -name '.*' \) -prune -o \
            -type f ! -name '*.so' ! -name '*.pyc' -print0 | sort -z | xargs -0 sha256sum
    } | sha256sum
}

scripts/setup/setup.sh rust venv
now="$(fingerprint)"
# `maturin develop` removes the installed module. A release build also serves the other profiles.
if compgen -G "$VENV/lib/python3*/site-packages/fencelock/*.so" >/dev/null; then
    case "$(cat "$stamp" 2>/dev/null)" in "release $now" | "$profile $now") exit ;; esac
fi

say "building and installing the Python package (pip install ./python)"
rm -f "$stamp"
log="$(mktemp)"
trap 'rm -f "$log"' EXIT
# Naming the target, as the other packages do, lets them share compiled dependencies. The build takes minutes, so the
# names of the crates are printed as progress.
CARGO_BUILD_TARGET="$(rustc --print host-tuple)" MATURIN_PEP517_ARGS="--profile $profile" \
    pip_install --verbose ./python 2>&1 | tee "$log" |
    sed --unbuffered -n 's/^ *Compiling \([^ ]* [^ ]*\).*/    \1/p' || {
    cat "$log" >&2
    fail "pip install ./python failed"
}
echo "$profile $now" >"$stamp"
