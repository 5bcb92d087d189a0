#!/usr/bin/env bash
# Permits the JVM's native code in each way that docs/languages/java.md names.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
status=0

# Runs the documentation's example, which must print its line and no warning.
starts_silently() {
    local output
    output="$(FENCELOCK_URL=memory: java "$@" 2>&1)" && [[ "$output" =~ ^writing\ with\ fencing\ token\ [0-9]+$ ]] && return
    printf 'java %s:\n%s\n' "$*" "$output" >&2
    status=1
}

jars="$CARGO_TARGET_DIR/jvm/lib"
javac -d "$work/classes" -cp "$jars/*" bindings/jvm/examples/java/Invoice.java
starts_silently --enable-native-access=ALL-UNNAMED -cp "$jars/*:$work/classes" Invoice
starts_silently --enable-native-access=com.sun.jna --module-path "$jars" --add-modules ALL-MODULE-PATH -cp "$work/classes" Invoice
printf 'Main-Class: Invoice\nEnable-Native-Access: ALL-UNNAMED\nClass-Path:\x20\n' >"$work/manifest"
printf '  %s\n' "$jars"/*.jar >>"$work/manifest"
jar --create --file "$work/invoice.jar" --manifest "$work/manifest" -C "$work/classes" .
starts_silently -jar "$work/invoice.jar"
exit "$status"
