#!/usr/bin/env bash
# Installs the Python package into .venv as its users do, if a source has changed. FENCELOCK_PROFILE is cargo's profile.
# With FENCELOCK_PREBUILT, it copies the package into place instead.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
profile="${FENCELOCK_PROFILE:-dev}" stamp="$VENV/.package-stamp"

# Prints a hash of everything that the package is built from.
fingerprint() {
    {
        "$VENV/bin/python" --version
        rustc --version
        checksums Cargo.toml Cargo.lock core/Cargo.toml core/src bindings/bridge python \
            \( -name target -o -name tests -o -name __pycache__ -o -name '.*' \) -prune -o \
            ! -name '*.so' ! -name '*.pyc'
    } | sha256
}

scripts/setup/setup.sh rust venv
if [[ -n "${FENCELOCK_PREBUILT:-}" ]]; then
    rm -f "$stamp"
    if [[ "$(uname -s)" == Darwin ]]; then library=lib_native.dylib; else library=lib_native.so; fi
    exec "$VENV/bin/python" scripts/build/copy_python.py "$FENCELOCK_PREBUILT/$library"
fi
now="$(fingerprint)"
# `maturin develop` removes the installed module. A release build also serves the other profiles.
if compgen -G "$VENV/lib/python3*/site-packages/fencelock/*.so" >/dev/null; then
    case "$(cat "$stamp" 2>/dev/null)" in "release $now" | "$profile $now") exit ;; esac
fi

say "building and installing the Python package (pip install ./python)"
rm -f "$stamp"
log="$(mktemp)"
trap 'rm -f "$log"' EXIT
# The build takes minutes, so the names of the crates are printed as progress.
show_progress() {
    local verb crate version _
    while read -r verb crate version _; do [[ "$verb" != Compiling ]] || echo "    $crate $version"; done
}
# The constraints fix maturin's version; pip reads the second variable from version 25.3 on.
export PIP_CONSTRAINT=python/requirements-dev.txt PIP_BUILD_CONSTRAINT=python/requirements-dev.txt
# Naming the target, as the other packages do, lets them share compiled dependencies.
CARGO_BUILD_TARGET="$(rustc --print host-tuple)" MATURIN_PEP517_ARGS="--locked --profile $profile" \
    pip_install --verbose ./python 2>&1 | tee "$log" | show_progress || {
    cat "$log" >&2
    fail "pip install ./python failed"
}
echo "$profile $now" >"$stamp"
