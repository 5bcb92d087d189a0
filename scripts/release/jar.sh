#!/usr/bin/env bash
# Makes the bundle for Maven Central in dist/: the jars with all native libraries that `dist.sh gem` has put into
# dist/native, their sources, documentation, signatures and checksums.
# MAVEN_GPG_KEY is the secret key as text, with MAVEN_GPG_PASSPHRASE. Without it, a key is made and thrown away.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
dist="$(realpath "${DIST:-dist}")" key="${MAVEN_GPG_KEY:-}" passphrase="${MAVEN_GPG_PASSPHRASE:-}"
# Hide the secrets from Maven's plugins.
unset MAVEN_GPG_KEY MAVEN_GPG_PASSPHRASE
[[ -d "$dist/native" ]] || fail "$dist/native is missing; run scripts/release/dist.sh gem for each platform first"
version="$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)"
work="$(mktemp -d)"
export GNUPGHOME="$work/keys"
trap 'gpgconf --kill gpg-agent; rm -rf "$work"' EXIT

# Build a clean copy, so that no output of an earlier build gets into the jars.
git ls-files -z bindings/jvm | xargs -0 cp --parents -t "$work"
jvm="$work/bindings/jvm" resources=src/main/resources
modules=(fencelock shedlock spring-integration spring-boot-starter)
for module in "${modules[@]}"; do install -D -m 644 -t "$jvm/$module/$resources/META-INF" LICENSE-*; done
cp -R "$dist/native/." "$jvm/fencelock/$resources"
python3 scripts/release/notices.py fencelock-uniffi {x86_64,aarch64}-{unknown-linux-{gnu,musl},apple-darwin} \
    >"$jvm/fencelock/$resources/META-INF/NOTICE-THIRD-PARTY.txt"
mvn --batch-mode --file "$jvm" --activate-profiles release -Dexec.skip -Dmaven.test.skip package >"$work/log" 2>&1 || {
    tail -40 "$work/log" >&2
    fail "Maven could not build the jars"
}

group="$work/bundle/$(maven_group_folder)"
install -D -m 644 "$jvm/pom.xml" "$group/fencelock-parent/$version/fencelock-parent-$version.pom"
for module in "${modules[@]}"; do
    from="$jvm/$module" name=fencelock
    [[ "$module" == fencelock ]] || name+="-$module"
    install -D -m 644 "$from/pom.xml" "$group/$name/$version/$name-$version.pom"
    cp "$from/target/$name-$version"{,-sources,-javadoc}.jar "$group/$name/$version"
done

mkdir -m 700 "$GNUPGHOME"
gpg() { command gpg --batch --quiet --pinentry-mode loopback --passphrase-fd 3 "$@" 3<<<"$passphrase"; }
if [[ -n "$key" ]]; then
    gpg --import <<<"$key"
else
    say "signing with a key that is thrown away: Maven Central would refuse this bundle"
    gpg --quick-generate-key "dry run" ed25519 sign 1d
fi
for file in "$group"/*/*/*; do
    gpg --armor --detach-sign "$file"
    gpg --verify "$file.asc" "$file" 2>/dev/null || fail "the signature of ${file##*/} is not valid"
    for sum in md5 sha1; do "${sum}sum" <"$file" | cut -d ' ' -f 1 | tr -d '\n' >"$file.$sum"; done
done
jar --create --no-manifest --file "$dist/fencelock-maven-$version.zip" -C "$work/bundle" io
du -h "$group"/*/*/*.jar | sed "s|$group/.*/||"
