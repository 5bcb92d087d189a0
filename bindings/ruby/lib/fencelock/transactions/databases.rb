# frozen_string_literal: true

module Fencelock
  class Transactions
    # Reads the state of Active Record, if the program has loaded it. Each call looks at the connection pools, so the
    # order in which the program requires its gems does not matter.
    # @api private
    module Databases
      class << self
        def loaded? = defined?(::ActiveRecord::Base) && !::ActiveRecord.autoload?(:Base)

        # Returns the caller's outermost joinable transaction in each database.
        def open_transactions
          pools.filter_map { |pool| own_connection(pool)&.then { |own| outermost(own.transaction_manager) } }
        end

        # Returns the first joinable transaction of a connection. Those that wrap Rails' tests are not joinable.
        def outermost(manager) = manager.instance_variable_get(:@stack).find(&:joinable?)

        # Whether a statement has failed in a transaction of PostgreSQL. The server then answers the COMMIT with a
        # rollback, which Active Record takes for a success.
        def failed?(connection)
          # Read the variable, as the method `raw_connection` would turn off lazy transactions. Before Rails 7.1, the
          # variable is `@connection`.
          raw = connection.instance_variable_get(:@raw_connection) || connection.instance_variable_get(:@connection)
          raw.respond_to?(:transaction_status) && !raw.finished? && raw.transaction_status == ::PG::PQTRANS_INERROR
        end

        # Makes the caller's next queries reach the databases, so that they see the writes of a lock's last holder.
        def clear_query_caches
          # Before Rails 7.2, the cache belongs to the connection.
          pools.each { |pool| (pool.respond_to?(:clear_query_cache) ? pool : own_connection(pool))&.clear_query_cache }
        end

        private

        def pools
          return [] unless loaded?

          handler = ::ActiveRecord::Base.connection_handler
          return handler.each_connection_pool.to_a if handler.respond_to?(:each_connection_pool)

          [handler, *legacy_handlers].uniq.flat_map(&:all_connection_pools)
        end

        # Returns the connection handlers of all roles. Before Rails 7.1, each role may have a handler of its own.
        def legacy_handlers
          base = ::ActiveRecord::Base
          settings = ::ActiveRecord.respond_to?(:legacy_connection_handling) ? ::ActiveRecord : base
          settings.legacy_connection_handling ? [base.default_connection_handler, *base.connection_handlers.values] : []
        end

        def own_connection(pool)
          connection = pool.active_connection?
          connection if connection && !locked_by_another?(connection.lock)
        end

        # Whether another thread holds this mutex of a connection. In Rails' tests, all threads share one connection. A
        # transaction holds that connection's mutex, and belongs only to the thread that has opened it.
        def locked_by_another?(lock)
          return lock.mon_locked? && !lock.mon_owned? if lock.respond_to?(:mon_owned?)

          owner = lock.instance_variable_get(:@owner)
          owner && owner != Thread.current
        end
      end
    end
  end
end
