# frozen_string_literal: true

require_relative "lib/fencelock/version"

Gem::Specification.new do |spec|
  spec.name = "fencelock"
  spec.version = Fencelock::VERSION
  spec.platform = Gem::Platform.local
  spec.summary = "Distributed locks on Redis, Valkey, PostgreSQL, ZooKeeper or a file, with fencing tokens and renewal"
  spec.description = "One holder at a time over all processes and hosts, whatever language they are written in."
  spec.authors = ["the fencelock maintainers"]
  spec.licenses = ["MIT", "Apache-2.0", "MPL-2.0"]
  spec.homepage = "https://github.com/fencelock/fencelock"
  spec.required_ruby_version = ">= 3.1"
  # The `.so` is the native library, which `make gem` builds.
  spec.files = Dir.chdir(__dir__) { Dir["lib/**/*.{rb,so}"] + ["README.md"] }
  spec.add_dependency "ffi", "~> 1.15"
  # Under Bundler, Ruby 4 finds this gem only as a dependency.
  spec.add_dependency "logger", "~> 1.4"
end
