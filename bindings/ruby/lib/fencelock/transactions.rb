# frozen_string_literal: true

require_relative "transactions/databases"
require_relative "transactions/hooks"
require_relative "transactions/keeper"
require_relative "transactions/orphans"

module Fencelock
  # The transactions of Active Record that a caller is inside, at most one for each database. A lease that is released
  # inside them is *kept*: it stays held until the last one ends. A later acquire of that lock inside them is *lent* the
  # same lease. The C library decides which leases are kept and lent.
  # @api private
  class Transactions
    # Returns the caller's transactions; nil if it has none.
    def self.current
      found = Databases.open_transactions
      new(found) if found&.any?
    end

    # `transactions` has the outermost joinable transaction of each database.
    def initialize(transactions = [])
      @transactions = transactions
    end

    # Asks the transactions to keep a lease, in place of its release. Returns whether a transaction keeps it.
    def keep(lease)
      handle = Native.signed(lease.handle)
      keepers = start_keepers
      keepers.each { |keeper| keeper.leases[handle] = lease }
      return true if Fencelock.call_uniffi { FencelockCalls.keep_lease(keepers.map(&:number), handle) }

      keepers.each { |keeper| keeper.leases.delete(handle) }
      false
    end

    # Appends a kept lease of the lock to `leases`, if one can take the place of an acquire. Returns the timeout, in
    # seconds, of a wait for which the program gives none; nil for no limit.
    def lend(leases, client, name, options)
      Thread.handle_interrupt(UNINTERRUPTED) do
        lock = [client.handle, name, Native.signed(options.handle)]
        found = Fencelock.call_uniffi { FencelockCalls.acquire_in_transaction(keepers.map(&:number), *lock) }
        leases << keepers.filter_map { |keeper| keeper.leases[found.lease] }.first.lend if found.lease
        found.default_timeout&.fdiv(1000)
      end
    end

    # Runs the block, which waits for a lock. If it times out, the error's message also names the locks that the
    # transactions keep, and says what to do.
    def explaining_timeout
      yield
    rescue AcquireTimeoutError => e
      raise e, e.message + FencelockCalls.transaction_timeout_note(keepers.map(&:number)), cause: e.cause
    end

    # Marks the job of a kept lease as done when all transactions have committed, unless a savepoint that is open now
    # rolls back.
    def mark_done_at_commit(lease)
      savepoints = @transactions.map { |transaction| transaction.connection.current_transaction }
      states = (@transactions | savepoints).map(&:state)
      keepers.each { |keeper| keeper.jobs[lease] = states }
    end

    # Whether the job of this lease has run inside these transactions, and was not rolled back.
    def job_done?(lease) = keepers.any? { |keeper| keeper.job_done?(lease) }

    # Calls the block after the last of the transactions has ended and released its locks.
    def after_end(&block)
      keepers = start_keepers
      keepers.each { |keeper| keeper.postponed << -> { block.call if keepers.all?(&:ended?) } }
    end

    private

    def keepers = @transactions.filter_map { |transaction| Keeper.of(transaction) }

    def start_keepers = @transactions.map { |transaction| Keeper.of(transaction) || Keeper.start(transaction) }
  end
  private_constant :Transactions
end
