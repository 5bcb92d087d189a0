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
  #
  # It differs from that gem in these ways:
  #
  # - If the lease is lost, the call raises `LockLostError` when the block ends. If your block tries to commit a
  #   transaction after fencelock has detected the loss, you get a `LockLostError`, and the transaction is rolled back.
  #   With `transaction: true`, the transaction around your call also rolls back after a loss, even if you rescue the
  #   `LockLostError`. The drop-in checks only transactions in the thread and fiber that took the lock. A statement
  #   outside a transaction, such as `update_all`, still runs after a loss.
  # - You can't use an Active Record object as a lock's name, because the object's `to_s` differs between processes.
  # - If you hold a lock in shared mode, acquiring it in exclusive mode raises `WouldDeadlockError`.
  # - The lock is reentrant per fiber, not per thread. A wait for it in another fiber of the holder's thread, as in
  #   `Enumerator#next`, raises `WouldDeadlockError`, or returns false if it has a timeout. Fibers under a scheduler
  #   wait for each other.
  # - Once a process has taken a lock, fencelock keeps a connection to the database open. If that process then runs a
  #   task such as `db:reset`, the open connection keeps the task from dropping the database.
  # - The schema `fencelock` is left out of `db/schema.rb`.
  # - A crashed process keeps its lock for up to 10 s.
  # - `blocking: true` doesn't detect deadlocks. The drop-in's locks don't appear in `pg_locks`.
  # - `transaction: true` outside a transaction raises `ArgumentError`, as it does in version 7 of the old gem.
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
