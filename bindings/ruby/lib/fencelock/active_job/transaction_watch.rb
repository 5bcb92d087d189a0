# frozen_string_literal: true

module Fencelock
  module ActiveJobLocks
    # Frees the lock of a job that a rollback drops. It registers as a record of the transaction to get its callbacks,
    # which a savepoint passes on to its parent.
    # @api private
    class TransactionWatch
      # Returns the connections for whose commit a job can wait.
      def self.open_connections
        return [] unless defined?(::ActiveRecord::Base)

        handler = ::ActiveRecord::Base.connection_handler
        pools = handler.respond_to?(:each_connection_pool) ? handler.each_connection_pool : handler.all_connection_pools
        pools.filter_map(&:active_connection?).select { |connection| connection.current_transaction.joinable? }
      end

      def initialize(lock, connections)
        @lock = lock
        @uncommitted = connections.size
        connections.each { |connection| connection.add_transaction_record(self) }
      end

      # A job that waits for the last commit acquires its lock again when it is stored. If an error in another callback
      # of the commit prevents that, the lock expires.
      def before_committed!(*) = (@lock.stop_holding if (@uncommitted -= 1).zero?)

      def committed!(**) = nil

      def rolledback!(**) = @lock.cancel

      def trigger_transactional_callbacks? = true
    end
    private_constant :TransactionWatch
  end
end
