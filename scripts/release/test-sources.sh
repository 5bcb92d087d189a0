#!/usr/bin/env bash
# Installs fencelock from its sources as users do, and takes a lock on a file and on Redis: from a clone of HEAD, as in
# docs/start/install.md, from its git URL, and from the source packages in dist/ (or DIST). FENCELOCK_PROFILE is cargo's
# profile, by default dev.
#   test-sources.sh [PART…]    parts: go npm_without_rust npm pip dockerfile bundler cargo git command c maven sdists crate; by default all
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
# shellcheck source=scripts/setup/cross.sh
source scripts/setup/cross.sh
dist="$(realpath "${DIST:-dist}")"
# shellcheck source=scripts/release/first_lock.sh
source scripts/release/first_lock.sh
export FENCELOCK_PROFILE="${FENCELOCK_PROFILE:-dev}" CARGO_INCREMENTAL=0
# All share one folder and name the target, so that the dependencies are built once.
CARGO_BUILD_TARGET="$(rustc --print host-tuple)"
export CARGO_TARGET_DIR="$CROSS/sources" CARGO_BUILD_TARGET MATURIN_PEP517_ARGS="--profile $FENCELOCK_PROFILE"
# The repository gets HEAD's files without their history, which the checkout of a workflow lacks.
git init --quiet --bare --initial-branch=main fencelock.git
git -C "$ROOT" rev-list --objects 'HEAD^{tree}' | git -C "$ROOT" pack-objects --quiet "$work/fencelock.git/objects/pack/pack" >/dev/null
git -C fencelock.git update-ref refs/heads/main "$(git -C fencelock.git -c user.name=test -c user.email=test@example.com \
    commit-tree -m "The files of HEAD" "$(git -C "$ROOT" rev-parse 'HEAD^{tree}')")"
url="file://$work/fencelock.git" clone="$work/clone"
git clone --quiet "$url" "$clone"
start_redis

# expect_failure TEXT COMMAND…: checks that the command fails, and prints TEXT.
expect_failure() {
    local output
    ! output="$("${@:2}" 2>&1)" || fail "this should have failed: ${*:2}"
    grep -F -- "$1" <<<"$output" || fail "the error does not say \"$1\": $output"
}

# Gets the modules at a version into a new project, and runs their examples.
go_project() {
    mkdir -p "$work/go-$1/otel"
    cd "$work/go-$1"
    "$GO" mod init example.com/fresh
    cp "$ROOT/bindings/go/examples/lock/main.go" .
    cp "$ROOT/bindings/go/otelfencelock/example/main.go" otel
    "$GO" get "$module@$1"
    on_redis "$GO" run .
    # Before a release, the version of fencelock that otelfencelock requires has no tag.
    [[ "$1" != main ]] || "$GO" mod edit -replace "$module=$module@main"
    "$GO" get "$module/otelfencelock@$1"
    "$GO" mod tidy
    "$GO" run ./otel | grep 'with fencing token'
    [[ "$1" != main ]] || "$GO" mod edit -replace "$module/goredisfencelock=$module/goredisfencelock@main"
    "$GO" get "$module"/{redsync/...,gocronfencelock}"@$1"
    "$GO" build "$module"/{redsync/...,gocronfencelock}
}

from_go() (
    module="$(sed -n 's/^module //p' "$ROOT/bindings/go/go.mod")"
    repository="${module%/bindings/go}"
    # Go fetches our modules through git, which is redirected to the clone. Other modules come from Go's cache if possible.
    # Ours go into a temporary cache, because in the real one they would pass for released versions.
    GOPROXY="file://$("$GO" env GOMODCACHE)/cache/download,$("$GO" env GOPROXY)"
    export GOPROXY GOMODCACHE="$work/go-modules" GOPRIVATE="${repository%/*}" GIT_ALLOW_PROTOCOL=file GIT_CONFIG_COUNT=1
    export GIT_CONFIG_KEY_0="url.$url.insteadOf" GIT_CONFIG_VALUE_0="https://$repository"
    export CGO_ENABLED=0 GOFLAGS=-trimpath FENCELOCK_URL="$redis_url"
    go_project main
    for tag in $("$ROOT/scripts/release/release.sh" go-tags); do git -C "$work/fencelock.git" tag "$tag" main; done
    go_project "v$version"
    # Go's cache writes a capital letter as `!` and the small letter.
    cached="$(sed -E 's/[[:upper:]]/!\l&/g' <<<"$module")"
    ls "$GOMODCACHE/$cached"{,/otelfencelock,/goredisfencelock,/redsync,/gocronfencelock}"@v$version/LICENSE" >/dev/null
    sizes Go "$GOMODCACHE/$cached@v$version" "$GOMODCACHE/cache/download/$cached/@v/v$version.zip"
)

# Installs a package into a new project, and enters it: npm_install FOLDER PACKAGE
npm_install() {
    npm_project "$1"
    cd "$1"
    npm install --no-audit --no-fund --loglevel=error "$2"
}

from_npm_without_rust() (
    forbid_rust
    npm_install npm-wasm "git+$url"
    on_redis node example.mjs
    expect_failure "has no locks on files" node example.mjs
)

from_npm() (
    (cd "$clone/node" && npm pack --silent)
    npm_install npm "$clone/node/fencelock-$version.tgz"
    FENCELOCK_MODULE=native on_each_store node example.mjs
    node -e 'require.resolve("fencelock/otel")'
)

pip_install() {
    rm -rf venv
    python3 -m venv venv
    venv/bin/python -m pip install --quiet --no-cache-dir "$@"
    example python README.md example.py
    on_each_store venv/bin/python -W error example.py
}

from_pip() {
    python3 -m pip wheel --quiet --no-cache-dir --no-deps "$clone"
    pip_install fencelock-*.whl
    pip_install "$clone/python" "$clone/bindings/cli"
    venv/bin/fencelock run a -- true
}

# Follows the manual's Dockerfile without Docker. A folder and a virtual environment stand in for each stage, and this
# machine's Rust for the one that the first stage copies and puts on its PATH.
from_dockerfile() (
    local context="$work/context" stage='' instruction rest words
    git clone --quiet "$url" "$context/fencelock"
    example python README.md "$context/app.py"
    cp "$ROOT/docs/examples/Dockerfile" Dockerfile
    while read -r -u 3 instruction rest; do
        read -r -a words <<<"$rest"
        case "$instruction $rest" in
            ' ' | '#'* | 'COPY --from=rust:'* | 'ENV RUSTUP_HOME='*) ;;
            'FROM python:'*)
                [[ -z "$stage" ]] || forbid_rust
                stage="$work/stage-${words[2]:-final}"
                python3 -m venv "$stage/venv"
                ;;
            WORKDIR*)
                mkdir -p "$stage$rest"
                cd "$stage$rest"
                ;;
            'COPY --from='*) cp -R "$work/stage-${words[0]#--from=}${words[1]}" "${words[2]}" ;;
            COPY*) cp -R "$context/${words[0]}" "${words[1]}" ;;
            RUN*) quiet env PATH="$stage/venv/bin:$PATH" sh -ec "$rest" ;;
            CMD*)
                rm -rf "$work/stage-build"
                on_each_store env PATH="$stage/venv/bin:$PATH" sh -ec "$(tr -d '[],' <<<"$rest")"
                ;;
            *) fail "this test can't follow the Dockerfile's step: $instruction $rest" ;;
        esac
    done 3<Dockerfile
)

from_sdists() {
    pip_install "$dist"/fencelock{,_cli}-"$version.tar.gz"
    venv/bin/fencelock run a -- true
}

from_bundler() (
    "$ROOT/scripts/setup/tool.sh" ruby-bundler
    mkdir bundler
    cd bundler
    # Use the installed gems, so that no registry is needed.
    GEM_PATH="$(gem env path)"
    export GEM_PATH GEM_HOME="$PWD/gems" BUNDLE_USER_HOME="$PWD/home" BUNDLE_SILENCE_ROOT_WARNING=1
    echo "gem 'fencelock', git: '$url', branch: 'main'" >Gemfile
    bundle install --quiet
    on_each_store bundle exec ruby "$ROOT/bindings/ruby/examples/lock.rb"
)

cargo_add() (
    cargo new --quiet --vcs none "$1"
    cd "$1"
    # With our lock file, the dependencies are already built.
    cp "$ROOT/Cargo.lock" .
    printf '[profile.dev]\ndebug = false\n' >>Cargo.toml
    cargo add --quiet fencelock "${@:2}"
    cargo add --quiet tokio --features rt,macros
    example rust docs/languages/rust.md src/main.rs
    on_each_store cargo run --quiet
)

from_cargo() { cargo_add by-path --path "$clone/core"; }
from_crate() { tar -xzf "$dist/fencelock-$version.crate" && cargo_add by-crate --path "$work/fencelock-$version"; }

# Each of these tools makes a clone of its own.
from_git() (
    pip_install "git+$url" "git+$url#subdirectory=bindings/cli"
    venv/bin/fencelock run a -- true
    cargo_add by-git --git "$url"
    npm_install npm-git "git+$url"
    FENCELOCK_MODULE=native on_each_store node example.mjs
)

from_command() {
    cargo install --quiet --locked --path "$clone/bindings/cli" --profile "$FENCELOCK_PROFILE" --root installed
    on_each_store installed/bin/fencelock run a -- true
}

from_c() {
    quiet make -C "$clone" install PREFIX="$work/prefix"
    run_c_programs "$work/prefix"
    on_each_store prefix/bin/fencelock run a -- true
}

from_maven() {
    local repository="$work/maven" group
    group="$(maven_group_folder)"
    copy_jar_dependencies
    # Install into a copy of the local repository, which has the plugins, but no earlier build of ours.
    cp -R "$HOME/.m2/repository" "$repository"
    rm -rf "${repository:?}/$group"
    quiet mvn --batch-mode --file "$clone/bindings/jvm" -Dmaven.repo.local="$repository" \
        -Dnative.profile="$FENCELOCK_PROFILE" install
    cp "$repository/$group/fencelock/$version/fencelock-$version.jar" jars
    # shellcheck disable=SC2119 # The arguments are optional.
    java_lock
}

[[ $# != 0 ]] || set -- go npm_without_rust npm pip dockerfile bundler cargo git command c maven sdists crate
for part; do
    declare -F "from_$part" >/dev/null || fail "there is no part $part; the top of $0 lists them"
    first_lock "from the sources, $part" "from_$part"
done
