# The gem's dependencies, in the versions that Debian and the supported Rubies have. Sourced by dependencies.sh.
# shellcheck shell=bash disable=SC2154 # dependencies.sh sets `here`.

scripts/setup/setup.sh rust ruby
scripts/build/ruby.sh

# use_gem [TOOL]: TOOL is another Ruby, which has Debian 13's ffi.
use_gem() {
    if [[ -n "${1:-}" ]]; then
        local home
        home="$(tool_folder "$1")"
        export PATH="$home/bin:$PATH" GEM_HOME="$home/share/rubygems"
    fi
    ruby -W "$here/take_lock.rb" "$ROOT/bindings/ruby"
}

check "this machine's" use_gem
! is_long || check newest use_gem ruby-4.0
