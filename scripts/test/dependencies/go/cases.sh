# The Go modules that need other libraries. Sourced by dependencies.sh.
# shellcheck shell=bash disable=SC2154 # dependencies.sh sets `here`.

scripts/setup/setup.sh rust redis go
[[ ! -x "$TOOLS/go/bin/go" ]] || GO="$TOOLS/go/bin/go"
[[ -n "${FENCELOCK_PREBUILT:-}" ]] || cargo build --quiet --locked -p fencelock-testserver

# use_modules oldest|newest
use_modules() {
    export CGO_ENABLED=0
    local path=github.com/fencelock/fencelock/bindings/go module minimum
    minimum="$(sed -n 's/^go //p' "$ROOT/bindings/go/go.mod")"
    printf 'module shop\n\ngo %s\n' "$minimum" >go.mod
    for module in "$ROOT"/bindings/go/{,*/}go.mod; do
        module="$(dirname "$module")"
        "$GO" mod edit -require="$path${module#"$ROOT/bindings/go"}@v0.1.0" -replace="$path${module#"$ROOT/bindings/go"}=$module"
    done
    cp "$here/main.go" .
    # Go selects the lowest versions that our modules allow. `go mod tidy` would take the latest for our own imports.
    "$GO" list -mod=mod -deps . >/dev/null
    if [[ "$1" == oldest ]]; then
        grep -qxE "go $minimum(\.0)?" go.mod || fail "a dependency needs a newer Go than $minimum: $(grep '^go ' go.mod)"
    else
        # Only the libraries: our own modules are not published yet, so Go could not look for newer ones.
        # shellcheck disable=SC2046 # One argument for each package.
        "$GO" get -u $("$GO" list -deps -f '{{with .Module}}{{if not (or .Main .Replace)}}{{$.ImportPath}}{{end}}{{end}}' . | grep -v /internal)
    fi
    "$GO" build -mod=mod -o shop .
    # The server stops when its standard input closes, at the end of this case.
    coproc "$CARGO_TARGET_DIR/debug/fencelock-testserver"
    read -r -u "${COPROC[0]}" url
    limited 120 ./shop "$url"
    "$GO" list -m github.com/{redis/go-redis/v9,go-redsync/redsync/v4,go-co-op/gocron/v2} go.opentelemetry.io/otel | paste -sd ' '
}

check oldest use_modules oldest
check newest use_modules newest
