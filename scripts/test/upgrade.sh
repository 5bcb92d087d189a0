#!/usr/bin/env bash
# Runs each scenario for two clients with the last release in one role and today's code in the other, on every backend.
#   upgrade.sh [ARGUMENT…]    the arguments are for the scenarios' program, such as a part of a name
# scripts/build/workspace.py must have built that program.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
commit="$(cat conformance/released/commit)"
backends=redis,file,postgres,zookeeper
scripts/setup/setup.sh rust redis postgres zookeeper
python="$(scripts/build/last-release.sh)"

# Old and new report the same version, so only the files show which package a driver loads.
check_package_is_the_release() {
    local module package file files
    module="$(cd conformance/drivers && "$python" -B -c 'import fencelock._native as native; print(native.__file__)')"
    package="$(dirname "$module")"
    sha256sum "$module" | cmp -s - "$CARGO_TARGET_DIR/releases/$commit/module.sha256" ||
        fail "$python loads $module, which was not built from the release $commit"
    files="$(git ls-tree -r --name-only "$commit:python/python/fencelock" | grep '\.py$')"
    for file in $files; do
        git show "$commit:python/python/fencelock/$file" | cmp -s - "$package/$file" ||
            fail "$package/$file is not that of the release $commit; delete $CARGO_TARGET_DIR/releases"
    done
}

check_each_role_ran() {
    local backend cast suffix
    for backend in ${backends//,/ }; do
        suffix="@$backend"
        for cast in 'last-release\+rust-async' 'rust-async\+last-release'; do
            grep -qE "^test \S+::$cast${suffix%@redis} +\.\.\. ok" "$log" && continue
            fail "no scenario passed with ${cast/\\/} on $backend"
        done
    done
}

check_package_is_the_release
log="$(mktemp)"
trap 'rm -f "$log"' EXIT
status=0
# The engine is the same in every language, and Rust's driver starts fastest.
FENCELOCK_LAST_RELEASE="$python" FENCELOCK_CONFORMANCE_ON="$backends" FENCELOCK_CONFORMANCE_WITH=rust-async \
    FENCELOCK_CONFORMANCE_ONLY=last-release scripts/test/rust.sh conformance/scenarios -- "$@" |
    tee "$log" || status=$?
read -r passed failed < <(sed -nE 's/^test result: \w+\. ([0-9]+) passed; ([0-9]+) failed.*/\1 \2/p' "$log") ||
    fail "the scenarios ended without a result"
[[ $((passed + failed)) != 0 ]] || fail "no scenario ran"
[[ $# != 0 ]] || check_each_role_ran
echo "$passed passed, $failed failed"
exit "$status"
