# Debian packages, each with a command that finds it. Sourced by tool.sh.
# shellcheck shell=bash

debian_package clang-22 command -v clang++-22
debian_package clang-format-22 command -v clang-format-22
debian_package chromium command -v chromium
debian_package cmake command -v cmake
debian_package curl command -v curl
debian_package g++ command -v g++
debian_package gcc command -v cc
debian_package libhiredis-dev test -e /usr/include/hiredis/hiredis.h
debian_package libpq-dev test -e /usr/include/postgresql/libpq-fe.h
debian_package libsqlite3-dev test -e /usr/include/sqlite3.h
debian_package musl compgen -G '/lib/ld-musl-*.so.1'
debian_package ninja-build command -v ninja
# Debian's Node is too old for fencelock, which scripts/setup/require.sh reports.
debian_package nodejs command -v node
debian_package npm command -v npm
debian_package openssl command -v openssl
debian_package pkg-config command -v pkg-config
debian_package procps command -v pgrep
debian_package puma command -v puma
debian_package python3-venv "${PYTHON:-python3}" -c 'import ensurepip, venv'
debian_package redis-tools command -v redis-cli
debian_package rubocop command -v rubocop
debian_package ruby command -v ruby
debian_package ruby-activejob ruby -ractive_job/version -e ''
debian_package ruby-activerecord ruby -ractive_record -e ''
debian_package ruby-activesupport ruby -ractive_support -e ''
debian_package ruby-bundler command -v bundle
debian_package ruby-ffi ruby -rffi -e ''
debian_package ruby-pg ruby -rpg -e ''
debian_package ruby-railties ruby -rrails/version -e ''
debian_package ruby-redis ruby -rredis -e ''
debian_package ruby-redis-namespace ruby -rredis/namespace -e ''
debian_package ruby-sidekiq ruby -rsidekiq/version -e ''
debian_package shellcheck command -v shellcheck
debian_package strace command -v strace
debian_package valgrind command -v valgrind
