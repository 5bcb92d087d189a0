# frozen_string_literal: true

require_relative "transactions/databases"
require_relative "transactions/hook_marker"
require_relative "transactions/hooks"
require_relative "transactions/orphans"
require_relative "transactions/transaction_leases"
require_relative "transactions/usage"

module Fencelock
  # The transactions of Active Record that a caller is inside, at most one for each database. A lease that is released
  # inside them is *kept* by those that were used under it: it stays held until the last of these ends. A later acquire
  # of that lock inside them is *lent* the same lease. The C library decides which leases are kept and lent.
  # @api private
  class Transactions
    # Returns the caller's transactions; nil if it has none. One that has committed counts while it keeps a lease for
    # its `after_commit` callbacks.
    def self.current
      return unless Hooks.install

      found = Databases.open_transactions
      new(found) if found.any? || TransactionLeases.in_callbacks.any?
    end

    # `transactions` has the outermost joinable transaction of each database.
    def initialize(transactions = [])
      @transactions = transactions
    end

    # Asks the transactions to keep a lease, in place of its release. Returns whether a transaction keeps it.
    def keep(lease)
      handle = Native.signed(lease.handle)
      used = start_leases(@transactions.select { |each| Usage.of(each.connection).note_release(lease) })
      numbers = used.flat_map { |leases| leases.offer(handle, lease) }
      unless Fencelock.call_uniffi { FencelockCalls.keep_lease(numbers, handle) }
        used.each { |leases| leases.by_handle.delete(handle) }
        return false
      end
      keeping(lease).each { |transaction| TransactionLeases.of(transaction).note_failure } if lease.failed?
      true
    end

    # Appends a kept lease of the lock to `lent`, if one can take the place of an acquire. Returns the timeout, in
    # seconds, of a wait for which the program gives none; nil for no limit.
    def lend(lent, client, name, options)
      Thread.handle_interrupt(UNINTERRUPTED) do
        lock = [client.handle, name, Native.signed(options.handle)]
        found = Fencelock.call_uniffi { FencelockCalls.acquire_in_transaction(numbers, *lock) }
        lent << all_leases.filter_map { |leases| leases.by_handle[found.lease] }.first.lend if found.lease
        found.default_timeout&.fdiv(1000)
      end
    end

    # Runs the block, which waits for a lock. If it times out, the error's message also names the locks that the
    # transactions keep, and says what to do.
    def explaining_timeout
      yield
    rescue AcquireTimeoutError => e
      raise e, e.message + FencelockCalls.transaction_timeout_note(numbers), cause: e.cause
    end

    # Marks the job of a kept lease as done when the transactions that keep it have committed, unless a savepoint that
    # is open now rolls back.
    def mark_done_at_commit(lease)
      transactions = keeping(lease)
      return lease.mark_done if transactions.empty?

      savepoints = transactions.map { |transaction| transaction.connection.current_transaction }
      states = (transactions | savepoints).map(&:state)
      transactions.each { |transaction| TransactionLeases.of(transaction).jobs[lease] = states }
    end

    # Whether the job of this lease has run inside these transactions, and was not rolled back.
    def job_done?(lease) = all_leases.any? { |leases| leases.job_done?(lease) }

    # Calls the block after the last of the transactions has ended and released its locks.
    def after_end(&block)
      awaited = start_leases(@transactions) + TransactionLeases.in_callbacks
      awaited.each { |leases| leases.postponed << -> { block.call if awaited.all?(&:ended?) } }
    end

    private

    def all_leases = @transactions.filter_map { |each| TransactionLeases.of(each) } + TransactionLeases.in_callbacks

    def numbers = all_leases.flat_map(&:numbers)

    def keeping(lease) = @transactions.select { |each| TransactionLeases.of(each)&.include?(lease) }

    def start_leases(transactions) = transactions.map { |each| TransactionLeases.start(each) }
  end
  private_constant :Transactions
end
