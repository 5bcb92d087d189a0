# frozen_string_literal: true

require "active_support"
require_relative "../fencelock"
require_relative "schema_dump"
require_relative "with_advisory_lock/clients"
require_relative "with_advisory_lock/database"
require_relative "with_advisory_lock/holds"
require_relative "with_advisory_lock/model"
require_relative "with_advisory_lock/transaction_hold"

module Fencelock
  # The calls of the gem with_advisory_lock, on every model of ActiveRecord 6.1 and later.
  #
  #   Invoice.with_advisory_lock("invoice-17", timeout_seconds: 5) { |lease| pay(lease.fence) }
  #
  # A model on PostgreSQL has its locks in its writing database. Other models use {Fencelock.client}.
  #
  # While that gem is in the Gemfile too, each call takes its lock and then fencelock's. So a process with both gems
  # excludes processes with either of them.
  module AdvisoryLocks
    # The outcome of `with_advisory_lock_result`. `result` is the block's.
    Result = Struct.new(:lock_was_acquired, :result) do
      def lock_was_acquired? = lock_was_acquired
    end

    # `with_advisory_lock!` did not get its lock in time.
    class FailedToAcquireLock < StandardError
      def initialize(lock_name) = super("Failed to acquire lock #{lock_name}")
    end

    class << self
      # Sets the server for all models' locks: a {Client}, or a target of {Fencelock.connect}. Nil restores the default.
      def client=(target)
        @client = target && SharedClients.for(target, is_checked: true)
      end

      # Yields the client for a model's locks.
      # @api private
      def with_client(model, &)
        url = Database.url(model) unless @client
        url ? Clients.use(url, model.connection_pool, &) : yield(@client || Fencelock.client)
      end
    end
  end
end

require "with_advisory_lock" if Gem.loaded_specs.key?("with_advisory_lock")
# The alias under which code for with_advisory_lock finds the error and result classes.
WithAdvisoryLock = Fencelock::AdvisoryLocks unless defined?(WithAdvisoryLock)

ActiveSupport.on_load(:active_record) { Fencelock::AdvisoryLocks::Model.install(self) }
