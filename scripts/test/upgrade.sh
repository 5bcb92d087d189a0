#!/usr/bin/env bash
# Runs scenarios for two clients, with the last release in one role and today's code in the other, on every store.
#   upgrade.sh          the scenarios for exclusion, the queue and fencing tokens; each must pass in both roles on each store
#   upgrade.sh --all    every scenario for two clients
# Further arguments are for the scenarios' program, such as a part of a name. They turn off the check that everything ran.
# scripts/build/workspace.py must have built that program.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
commit="$(cat conformance/released/commit)"
# Kubernetes has a run of its own, as it bears fewer scenarios at a time.
runs="redis,file,postgres,zookeeper kubernetes"
required=(
    a_holder_excludes_others many_sections_never_overlap
    fifo nobody_overtakes_the_queue
    fences_grow_with_each_handover
)
# Kubernetes has neither read-write locks nor semaphores.
sharing=(a_reader_waits_behind_a_writer a_semaphore_admits_one_holder_per_slot)
selected="$(IFS=, && echo "${required[*]},${sharing[*]}")"
[[ "${1:-}" != --all ]] || { selected= && shift; }
scripts/setup/setup.sh rust redis postgres zookeeper kubernetes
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

check_each_role_passed() {
    local backend scenarios scenario cast name
    for backend in ${runs//,/ }; do
        scenarios=("${required[@]}")
        [[ "$backend" == kubernetes ]] || scenarios+=("${sharing[@]}")
        for scenario in "${scenarios[@]}"; do
            for cast in last-release+rust-async rust-async+last-release; do
                name="$scenario::$cast@$backend"
                grep -qE "^test $(sed 's/+/\\+/; s/@redis$//' <<<"$name") +\.\.\. ok" "$log" || fail "$name did not run"
            done
        done
    done
}

check_package_is_the_release
log="$(mktemp)"
trap 'rm -f "$log"' EXIT
status=0
for backends in $runs; do
    # The engine is the same in every language, and Rust's driver starts fastest.
    FENCELOCK_LAST_RELEASE="$python" FENCELOCK_CONFORMANCE_ON="$backends" FENCELOCK_CONFORMANCE_WITH=rust-async \
        FENCELOCK_CONFORMANCE_ONLY=last-release FENCELOCK_CONFORMANCE_SCENARIOS="$selected" \
        scripts/test/rust.sh conformance/scenarios -- "$@" | tee -a "$log" || status=$?
done
[[ "$status" != 0 || $# != 0 ]] || check_each_role_passed
exit "$status"
