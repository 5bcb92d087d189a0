# Two versions of Ruby, Go, and the other JavaScript runtimes. Sourced by tool.sh.
# shellcheck shell=bash disable=SC2154 # tool.sh sets `into`, and gems.sh `apt` and `work`.

# Builds a gem with a part in C for the Ruby in the folder HOME: build_gem HOME NAME [OPTION…]
# Its source is that of Debian 13, as other gems are Debian's.
build_gem() (
    enter_debian_13 deb-src
    mkdir source
    "${apt[@]}" source --only-source --download-only "ruby-$2/trixie"
    tar --extract --file "ruby-$2"_*.orig.tar.* --directory source --strip-components 1
    cd source || return
    # Each gemspec asks git for the files. That of ffi also wants a copy of libffi, which Debian has removed.
    git init --quiet && git add --force .
    [[ "$2" != ffi ]] ||
        sed -i '/s\.files = /,/s\.extensions/c s.files = Dir["{lib,ext}/**/*"]; s.extensions << "ext/ffi_c/extconf.rb"' ffi.gemspec
    # This Ruby calls the tools by the names that they have at conda-forge.
    mkdir "$work/bin"
    for tool in cc gcc pkg-config; do ln -s "$(command -v "$tool")" "$work/bin/$(uname -m)-conda-linux-gnu-$tool"; done
    PATH="$1/bin:$work/bin:$PATH"
    gem build --silent --output built.gem "$2.gemspec"
    gem install --quiet --local --no-document --install-dir "$GEM_HOME" built.gem -- "${@:3}"
)
install_ruby() {
    from_conda "$1"
    GEM_HOME="$into/share/rubygems" build_gem "$into" ffi --enable-system-libffi
}
tool ruby-3.1 install_ruby 'ruby=3.1.*'
tool ruby-4.0 install_ruby ruby=4.0.6

# The gems that the tests need on the newest Ruby, beside those of newer-gems and newer-rails.
install_gems_for() {
    local home
    home="$(scripts/setup/tool.sh libpq-dev "$1")"
    unpack_gems ruby-{globalid,i18n,rack,redis-namespace,tzinfo,zeitwerk}
    GEM_HOME="$into/gems" build_gem "$home" pg
}
tool newest-gems install_gems_for ruby-4.0

# The module proxy has each release of Go as a module. The machine may have no `go` yet that could download it.
install_go() {
    python3 - "${GOPROXY:-https://proxy.golang.org}" "$1.linux-$(dpkg --print-architecture)" "$into" <<'PYTHON'
import io, pathlib, re, sys, urllib.request, zipfile
proxies, release, target = sys.argv[1:]
proxy = re.split("[,|]", proxies)[0]
with urllib.request.urlopen(f"{proxy}/golang.org/toolchain/@v/v0.0.1-go{release}.zip") as response:
    files = zipfile.ZipFile(io.BytesIO(response.read()))
for file in files.infolist():
    path = pathlib.Path(target, file.filename.split("/", 2)[2])
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(files.read(file))
    path.chmod(0o755)
PYTHON
}
# For a machine without Go 1.27 or later.
tool go install_go 1.27.5

# Bun, Deno, workerd, a bundler and Jest. TypeScript 5 has the old module resolution, which our types must also support.
install_runtimes() {
    local runtime
    # The install script of each package moves its program into place.
    npm install --silent --no-audit --no-fund --prefix "$into" "$@"
    for runtime in bun deno workerd esbuild; do
        node "$into/node_modules/$runtime/install.js" 2>/dev/null || true
        "$into/node_modules/.bin/$runtime" --version >/dev/null || fail "$runtime does not run"
    done
}
tool runtimes install_runtimes bun@1.5.0 deno@2.9.10 workerd@1.20270101.1 esbuild@0.28.2 typescript@5.9.3 \
    jest@30.5.2 jest-environment-jsdom@30.5.2
