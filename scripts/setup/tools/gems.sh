# Gems that are newer than the installed Debian's. Sourced by tool.sh.
# shellcheck shell=bash disable=SC2154 # tool.sh sets `into`.

# Enters a temporary folder `work`, and sets `apt` to an apt-get for Debian 13 that leaves the system's package lists alone.
# The argument is `deb` or `deb-src`. DEBIAN_MIRROR names another mirror.
enter_debian_13() {
    work="$(mktemp -d)"
    trap 'rm -rf "$work"' EXIT
    cd "$work" || return
    mkdir -p lists/partial
    echo "$1 [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${DEBIAN_MIRROR:-http://deb.debian.org/debian} trixie main" >sources.list
    apt=(apt-get -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$work/lists"
        -o Dir::Cache="$work" -o APT::Sandbox::User="$(id -un)")
    "${apt[@]}" update
}

# Unpacks packages of Debian 13, so that `$into/gems` is a folder for GEM_PATH.
unpack_gems() (
    enter_debian_13 deb
    "${apt[@]}" download "$@"
    for package in *.deb; do dpkg --extract "$package" "$into"; done
    ln -s usr/share/rubygems-integration/all "$into/gems"
)

# Adds the gem of this checkout, so that a Gemfile finds it as if it were installed. Its native library is built already.
# The first argument is a checksum of what the specification comes from.
install_newer_gems() {
    unpack_gems "${@:2}"
    ruby - "$into/gems" <<'END'
spec = Gem::Specification.load("bindings/ruby/fencelock.gemspec")
spec.extensions = []
File.write("#{ARGV[0]}/specifications/#{spec.full_name}.gemspec", spec.to_ruby)
File.symlink(File.expand_path("bindings/ruby"), "#{ARGV[0]}/gems/#{spec.full_name}")
END
}
tool newer-gems install_newer_gems "$(cat Cargo.toml bindings/ruby/fencelock.gemspec | cksum)" \
    'ruby-redis=5.3.0-*' 'ruby-redis-client=0.22.2-*' 'ruby-redis-clustering=5.3.0-*' 'ruby-redis-cluster-client=0.10.0-*' \
    'ruby-connection-pool=2.4.1-*' 'ruby-sidekiq=7.3.2+*' 'ruby-with-advisory-lock=5.1.0-*'
tool newer-rails unpack_gems ruby-active{job,record,model,support}'=2:7.2.*' ruby-concurrent 'ruby-connection-pool=2.4.1-*'

# Each gem comes before those that depend on it, which would otherwise pull in a later version.
from_rubygems() {
    local gem
    for gem in "$@"; do
        GEM_PATH="$into/gems:$(gem env gempath)" limited 300 gem install --quiet --no-document --conservative --minimal-deps --install-dir "$into/gems" "$gem"
    done
}
# These are the last versions for Ruby 3.1.
tool opentelemetry-gems from_rubygems \
    opentelemetry-{api:1.8.0,common:0.23.0,registry:0.4.0,semantic_conventions:1.36.0,sdk:1.10.0,metrics-api:0.4.0,metrics-sdk:0.12.0}
