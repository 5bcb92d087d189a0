# frozen_string_literal: true

require_relative "lib/fencelock/version"

Gem::Specification.new do |spec|
  spec.name = "fencelock"
  spec.version = Fencelock::VERSION
  spec.summary = "Distributed locks on Redis, Valkey, PostgreSQL, ZooKeeper, Kubernetes or a file, with fencing tokens"
  spec.description = "One holder at a time over all processes and hosts, whatever language they are written in."
  spec.authors = ["the fencelock maintainers"]
  spec.licenses = ["MIT", "Apache-2.0", "MPL-2.0"]
  spec.required_ruby_version = ">= 3.1"
  spec.metadata = {"rubygems_mfa_required" => "true"}
  spec.files = Dir["lib/**/*.{rb,so,dylib}", "sig/**/*.{rbs,yaml}", "README.md", "LICENSE-*", "NOTICE-*", base: __dir__]
  # `make gem` names the platform of the native library that it has built. From a git URL, Bundler builds the library.
  if (platform = ENV.fetch("FENCELOCK_GEM_PLATFORM", nil))
    spec.platform = platform
    # Older versions don't tell musl from glibc.
    spec.required_rubygems_version = ">= 3.3.22" if platform.end_with?("musl")
  else
    spec.extensions = ["ext/extconf.rb"]
  end
  spec.add_dependency "ffi", "~> 1.15"
  # Under Bundler, Ruby 4 finds this gem only as a dependency.
  spec.add_dependency "logger", "~> 1.4"
end
