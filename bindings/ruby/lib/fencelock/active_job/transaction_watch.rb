# frozen_string_literal: true

module Fencelock
  module ActiveJobLocks
    # Reports the commit or rollback of the transactions in which a job was enqueued. To get their callbacks, it
    # registers as a record of each transaction. A savepoint passes its records on to its parent.
    # @api private
    class TransactionWatch
      class << self
        # Returns the caller's connections that are inside a joinable transaction, for whose commit a job can wait.
        def open_connections
          return [] unless defined?(::ActiveRecord::Base)

          handler = ::ActiveRecord::Base.connection_handler
          all = handler.respond_to?(:each_connection_pool) ? handler.each_connection_pool : handler.all_connection_pools
          all.filter_map(&:active_connection?).select { |connection| connection.current_transaction.joinable? }
        end

        # Returns a hash, stored on a transaction that is about to commit, from each lock's name to the id of the
        # transaction's first job with that lock.
        def first_jobs(transaction)
          transaction.instance_variable_get(:@fencelock_jobs) || transaction.instance_variable_set(:@fencelock_jobs, {})
        end
      end

      # The block is called with this watch once all `connections` have committed, or at the first rollback.
      def initialize(lock, connections, &on_end)
        @lock = lock
        @uncommitted = connections.size
        @on_end = on_end
        connections.each { |connection| connection.add_transaction_record(Record.new(self, connection)) }
      end

      def committed? = @uncommitted.zero?

      # Whether the same transaction has enqueued an earlier job with the same lock. That job sees all of the
      # transaction's writes, so this one is a duplicate, even if a quick worker has freed the lock again.
      def repeated? = @repeated

      # Whether an error in another callback of the commit makes Rails skip the remaining ones.
      def skipped? = @skipped

      def before_commit(transaction)
        return unless @uncommitted == 1

        @repeated = (TransactionWatch.first_jobs(transaction)[@lock.name] ||= @lock.id) != @lock.id
      end

      def commit(skipped:)
        @skipped ||= skipped
        finish if (@uncommitted -= 1).zero?
      end

      def finish
        on_end = @on_end
        @on_end = nil
        on_end&.call(self)
      end

      # The methods that ActiveRecord calls on a record of a transaction.
      class Record
        def initialize(watch, connection)
          @watch = watch
          @connection = connection
        end

        def before_committed!(*) = @watch.before_commit(@connection.current_transaction)

        def committed!(should_run_callbacks: true) = @watch.commit(skipped: !should_run_callbacks)

        def rolledback!(**) = @watch.finish

        def trigger_transactional_callbacks? = true
      end
    end
    private_constant :TransactionWatch
  end
end
