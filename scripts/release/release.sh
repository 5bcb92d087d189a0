#!/usr/bin/env bash
# The steps of .github/workflows/release.yml that publish nothing. No script publishes: only the workflow does.
#   release.sh version VERSION       sets the version in all manifests, lock files and install commands
#   release.sh manifests [TAG]       checks the versions and the committed notices
#   release.sh dry-run [--complete]  checks the packages in dist/ (or DIST), by the registries' own tools too
#   release.sh go-tags               prints the tags by which Go finds its modules
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
version="$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)" dist="${DIST:-dist}"

case "${1:-}" in
version) python3 scripts/release/lint_manifests.py --set "${@:2}" ;;
manifests)
    python3 scripts/release/lint_manifests.py "${@:2}"
    notices=(python3 scripts/release/notices.py fencelock-wasm wasm32-unknown-unknown) committed=bindings/go/NOTICE-THIRD-PARTY.txt
    current="$("${notices[@]}")"
    [[ "$current" == "$(<"$committed")" ]] || fail "$committed is old; run: ${notices[*]} >$committed"
    ;;
dry-run)
    python3 scripts/release/lint_packages.py "$dist" "${@:2}"
    "$(tool_folder twine)/bin/twine" --no-color check --strict "$dist"/*.whl "$dist"/fencelock{,_cli}-"$version.tar.gz"
    for package in "$dist"/*.tgz; do npm publish --dry-run --offline --loglevel=error "$(realpath "$package")"; done
    ;;
go-tags) git ls-files 'bindings/go/*go.mod' | sed "s|go.mod$|v$version|" ;;
*) fail "usage: release.sh version VERSION | manifests [TAG] | dry-run [--complete] | go-tags" ;;
esac
