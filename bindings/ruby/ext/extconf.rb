# frozen_string_literal: true

# Bundler runs this for a git URL. It writes a Makefile that builds the native library with cargo.
# `sitearchdir` is the library's destination. Old RubyGems versions set it in RbConfig, and new ones pass it to make.
File.write("Makefile", <<~MAKE)
  sitearchdir = #{RbConfig::CONFIG["sitearchdir"]}
  FENCELOCK_PROFILE ?= release
  CARGO_TARGET_DIR ?= $(CURDIR)/target
  export CARGO_TARGET_DIR

  all clean:

  install:
  \t"#{File.expand_path("../../uniffi/build.sh", __dir__)}" $(FENCELOCK_PROFILE) "$(sitearchdir)/fencelock/native"
  \trm -rf target
MAKE
