#!/usr/bin/env bash
# Installs the built program `fencelock` with its manual page and completions: command.sh PROGRAM
# PREFIX (/usr/local) and DESTDIR say where.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
to="${DESTDIR:-}${PREFIX:-/usr/local}"
program="${1:?the built program; make install builds it}"
install -D -m 755 "$program" "$to/bin/fencelock"
install -d "$to/share/man/man1"
"$program" man "$to/share/man/man1"
"$program" completions bash | install -D -m 644 /dev/stdin "$to/share/bash-completion/completions/fencelock"
"$program" completions zsh | install -D -m 644 /dev/stdin "$to/share/zsh/site-functions/_fencelock"
"$program" completions fish | install -D -m 644 /dev/stdin "$to/share/fish/vendor_completions.d/fencelock.fish"
say "the program fencelock is in $to/bin"
