#!/usr/bin/env bash
# Builds the program `fencelock` and installs it with its manual page and completions:
# make install [PREFIX=/usr/local] [DESTDIR=…]
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
to="${DESTDIR:-}${PREFIX:-/usr/local}"
# Name the target, as the environment or cargo's configuration may set one, which changes the output folder.
target="$(rustc --print host-tuple)"
cargo build --locked --quiet --release --target "$target" -p fencelock-cli
program="$CARGO_TARGET_DIR/$target/release/fencelock"
install -D -m 755 "$program" "$to/bin/fencelock"
install -d "$to/share/man/man1"
"$program" man "$to/share/man/man1"
"$program" completions bash | install -D -m 644 /dev/stdin "$to/share/bash-completion/completions/fencelock"
"$program" completions zsh | install -D -m 644 /dev/stdin "$to/share/zsh/site-functions/_fencelock"
"$program" completions fish | install -D -m 644 /dev/stdin "$to/share/fish/vendor_completions.d/fencelock.fish"
say "the program fencelock is in $to/bin"
