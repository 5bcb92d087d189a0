# frozen_string_literal: true

begin
  require "ffi"
rescue LoadError
  raise LoadError, "fencelock needs the gem ffi: gem install ffi, or Debian's ruby-ffi"
end
# uniffi's generated code calls IO#wait_readable.
require "io/wait"

# Distributed locks on Redis, Valkey, PostgreSQL, ZooKeeper, Kubernetes or a file, with fencing tokens. All
# processes and hosts share them, in any language.
#
#   client = Fencelock.connect("redis://localhost:6379/0")
#   client.lock("invoice-17", ttl: 10).synchronize(timeout: 5) { |lease| write(lease.fence) }
module Fencelock
end

require_relative "fencelock/version"
require_relative "fencelock/native"
require_relative "fencelock/fencelock_calls"
require_relative "fencelock/futures"
require_relative "fencelock/passwords"
require_relative "fencelock/error"
require_relative "fencelock/log"
require_relative "fencelock/measurements"
require_relative "fencelock/spans"
require_relative "fencelock/notifications"
require_relative "fencelock/events"
require_relative "fencelock/run"
require_relative "fencelock/lease"
require_relative "fencelock/options"
require_relative "fencelock/scopes"
require_relative "fencelock/lock"
require_relative "fencelock/loss_watch"
require_relative "fencelock/lease_set"
require_relative "fencelock/leases"
require_relative "fencelock/locks"
require_relative "fencelock/transactions"
require_relative "fencelock/recipes"
require_relative "fencelock/job_rerun"
require_relative "fencelock/redis_clients"
require_relative "fencelock/fenced"
require_relative "fencelock/fenced_file"
require_relative "fencelock/credentials"
require_relative "fencelock/store"
require_relative "fencelock/client"
require_relative "fencelock/shared_clients"
require_relative "fencelock/railtie" if defined?(Rails::Railtie)
