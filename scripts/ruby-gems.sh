#!/usr/bin/env bash
# Unpacks gems of Debian 13, which are newer than the installed ones, and prints a GEM_PATH that has them and fencelock.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/common.sh"
into="$CARGO_TARGET_DIR/ruby-gems"
packages=(
    'ruby-redis=5.3.0-*' 'ruby-redis-client=0.22.2-*' 'ruby-redis-clustering=5.3.0-*' 'ruby-redis-cluster-client=0.10.0-*'
    'ruby-connection-pool=2.4.1-*' 'ruby-sidekiq=7.3.2+*' 'ruby-with-advisory-lock=5.1.0-*'
)

# The system's own lists of packages stay as they are.
unpack() (
    work="$(mktemp -d)"
    trap 'rm -rf "$work"' EXIT
    cd "$work"
    mkdir -p lists/partial
    echo 'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian trixie main' >sources.list
    apt=(apt-get -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$work/lists"
        -o Dir::Cache="$work" -o APT::Sandbox::User="$(id -un)")
    "${apt[@]}" update
    "${apt[@]}" download "${packages[@]}"
    rm -rf "$into"
    for package in *.deb; do dpkg --extract "$package" "$into"; done
    echo "${packages[*]}" >"$into/packages"
)
[[ "$(cat "$into/packages" 2>/dev/null)" == "${packages[*]}" ]] || unpack >&2

# A Gemfile finds the gem of this repository as if it were installed. Its native library is built already.
gems="$into/usr/share/rubygems-integration/all"
ruby - "$gems" <<'END'
spec = Gem::Specification.load("bindings/ruby/fencelock.gemspec")
spec.extensions = []
File.write("#{ARGV[0]}/specifications/#{spec.full_name}.gemspec", spec.to_ruby)
link = "#{ARGV[0]}/gems/#{spec.full_name}"
system("ln", "-sfn", File.expand_path("bindings/ruby"), link, exception: true)
END
echo "$gems:$(gem env gempath)"
