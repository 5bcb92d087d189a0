# frozen_string_literal: true

module Fencelock
  module AdvisoryLocks
    # Keeps a lock with `transaction: true` for as long as PostgreSQL keeps a transaction's advisory lock: until the
    # outermost transaction ends, or a savepoint around the acquire is rolled back. The lock is free before any
    # `after_commit` or `after_rollback` callback runs.
    # @api private
    class TransactionHold
      def self.all = Thread.current[:fencelock_advisory_transactions] ||= []

      # ActiveRecord calls these methods of a transaction or savepoint around its COMMIT or ROLLBACK.
      module Ending
        def fencelock_holds = @fencelock_holds ||= []

        # Checks the leases after the program's `before_commit` callbacks. A lost one raises, which causes a rollback.
        def before_commit_records = super.tap { @fencelock_holds&.each(&:check) }

        def commit_records
          @fencelock_holds&.slice!(0..)&.each(&:commit)
          super
        end

        def rollback_records
          @fencelock_holds&.slice!(0..)&.each(&:finish)
          super
        end
      end

      # Ends the holds of closed transactions, as ActiveRecord runs no callbacks if the connection breaks in a rollback.
      module Sweep
        def within_new_transaction(...)
          super
        ensure
          TransactionHold.all.reject(&:open?).each(&:finish)
        end
      end

      def initialize(hold, connection)
        @hold = hold
        @connection = connection
        @all = TransactionHold.all << self
        hold.enter(self)
        join_transaction
      end

      def open? = @connection.transaction_open?

      def check = @hold.lease.check

      # After a savepoint's release, passes the hold to the transaction around it. After the outermost commit, ends it.
      def commit = open? && !only_test_transaction? ? join_transaction : finish

      def finish
        @all.delete(self)
        @hold.leave(self)
      end

      private

      def join_transaction = @connection.current_transaction.fencelock_holds << self

      # Whether only the transaction of Rails's tests is open. All threads of a test share its connection, so the
      # database's lock would exclude none of them. Rails 7.2 has renamed the variable, and has no reader for either.
      def only_test_transaction?
        @connection.open_transactions == 1 && !@connection.current_transaction.joinable? &&
          %i[@lock_thread @pinned_connection].any? { |name| @connection.pool.instance_variable_get(name) }
      end
    end
    private_constant :TransactionHold
  end
end
