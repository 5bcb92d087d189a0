#!/usr/bin/env bash
# Checks the dependencies' licences, sources and known vulnerabilities, and the lock files. An unreachable
# advisory database is reported, and is a failure only in CI or if FENCELOCK_NEED_ADVISORIES is set.
#   supply-chain.sh lock    regenerates Python's lock files after a change of the requirements
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
manifests=(Cargo.toml bench/adapters/rslock/Cargo.toml)
node_folders=(node bench/adapters/node docs/examples/postgres)
lists=(python/requirements-dev scripts/release/requirements-dist)
failed=() unreached=()

if [[ "${1:-}" == lock ]]; then
    for list in "${lists[@]}"; do
        "$(tool_folder uv)/bin/uv" pip compile --quiet --universal --python-version 3.15 --generate-hashes \
            --custom-compile-command "scripts/release/supply-chain.sh lock" \
            --output-file "$list.lock" "$list.txt" >/dev/null
    done
    exit
fi

# Runs one check, and records a failure without stopping.
check() {
    say "$*"
    "$@" || failed+=("$*")
}

for manifest in "${manifests[@]}"; do
    check cargo metadata --quiet --locked --format-version 1 --manifest-path "$manifest" >/dev/null
done

listed_is_locked() {
    local line missing=0
    while read -r line; do
        grep -qF "$line " "$1.lock" || { echo "$1.lock lacks $line" && missing=1; }
    done < <(grep -v '^#' "$1.txt")
    return "$missing"
}
for list in "${lists[@]}"; do check listed_is_locked "$list"; done

cargo_deny="$(tool_folder cargo-deny)/bin/cargo-deny"
deny() { "$cargo_deny" --manifest-path "$1" --locked check "${@:2}"; }
for manifest in "${manifests[@]}"; do check deny "$manifest" licenses bans sources; done

# Known vulnerabilities.

say "vulnerabilities of crates (RustSec's database, a repository on GitHub)"
if "$cargo_deny" fetch db >/dev/null 2>&1; then
    for manifest in "${manifests[@]}"; do
        check deny "$manifest" advisories
        check "$(tool_folder cargo-audit)/bin/cargo-audit" audit --deny warnings --file "${manifest%.toml}.lock"
    done
else
    unreached+=("crates: RustSec's database")
fi

npm_audit() {
    local answer
    answer="$(cd "$1" && npm audit --package-lock-only --json 2>/dev/null)" && return
    if grep -q '"auditReportVersion"' <<<"$answer"; then
        (cd "$1" && npm audit --package-lock-only) || true
        return 1
    fi
    unreached+=("npm packages of $1: the registry's audit")
}
for folder in "${node_folders[@]}"; do check npm_audit "$folder"; done

python="$(tool_folder pip-audit)"
# pip-audit skips packages for which the index has no data, so count those as not checked.
pip_audit() {
    local answer skipped
    answer="$("$python/bin/pip-audit" --requirement "$1.lock" --no-deps --disable-pip \
        --format json --progress-spinner off 2>/dev/null)" || true
    skipped="$("$python/bin/python" - "$answer" <<'PY'
import json
import sys

try:
    found = json.loads(sys.argv[1])["dependencies"]
except ValueError:
    sys.exit("pip-audit gave no answer")
weak = [one for one in found if one.get("vulns")]
for one in weak:
    print(one["name"], one["version"], *(v["id"] for v in one["vulns"]), file=sys.stderr)
print(sum("skip_reason" in one for one in found))
sys.exit(bool(weak))
PY
    )" || return 1
    [[ "$skipped" == 0 ]] || unreached+=("Python packages of $1: $skipped that the index says nothing of")
}
for list in "${lists[@]}"; do check pip_audit "$list"; done

for source in "${unreached[@]}"; do cannot_run "the audit of $source, which is out of reach"; done
[[ ${#unreached[@]} == 0 || -z "${FENCELOCK_NEED_ADVISORIES:-}" ]] || failed+=("databases out of reach")
[[ ${#failed[@]} == 0 ]] || {
    printf 'supply chain: %s\n' "${failed[@]}" >&2
    exit 1
}
say "supply chain: all that could be checked is clean"
