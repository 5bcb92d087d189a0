# The crate, with all its public features. Sourced by dependencies.sh.
# shellcheck shell=bash disable=SC2154 # dependencies.sh sets `here`.

scripts/setup/setup.sh rust

# use_crate check|run oldest|newest [RUSQLITE]
use_crate() {
    export CARGO_TARGET_DIR="$CARGO_TARGET_DIR/dependencies/$1" CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
    # `cargo check` links nothing, so the C code of SQLite and ring need not be compiled.
    [[ "$1" != check ]] || export CC=true AR=true
    python3 "$here/project.py" write "$2"
    # A pin would not do: versions of rusqlite that share their libsqlite3-sys can be in one program.
    [[ -z "${3:-}" ]] || cargo update --quiet rusqlite --precise "$3"
    cp "$here/main.rs" .
    cargo "$1" --quiet
    python3 "$here/project.py" verify "${@:2}"
}

check oldest use_crate check oldest
check newest use_crate check newest
if is_long; then
    check "oldest, takes a lock" use_crate run oldest
    # A program can link only one SQLite, so its other dependencies choose the version.
    versions="$(python3 "$here/project.py" rusqlite)"
    for version in $versions; do check "rusqlite $version, takes a lock" use_crate run newest "$version"; done
fi
