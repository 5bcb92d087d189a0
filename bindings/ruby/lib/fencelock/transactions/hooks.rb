# frozen_string_literal: true

module Fencelock
  class Transactions
    # Reports the end of a transaction to its {Keeper}. Active Record's own callbacks can't do that, as they run in the
    # order of their registration. The check of the leases must follow the program's `before_commit` callbacks, and
    # their release must precede its `after_commit` callbacks.
    # @api private
    module Hooks
      # Installs the hooks when the first transaction needs them. They also apply to transactions that are open.
      def self.install
        adapters = ::ActiveRecord::ConnectionAdapters
        return if adapters::AbstractAdapter < Connection

        # Savepoints need the hooks, too: inside a test's transaction, the program's outermost one is a savepoint.
        [adapters::RealTransaction, adapters::SavepointTransaction].each { |kind| kind.prepend(Transaction) }
        adapters::AbstractAdapter.prepend(Connection)
      end

      # Extends Active Record's transactions.
      module Transaction
        # Releases the locks if a `before_commit` callback doesn't return. After a `throw`, as by older versions of
        # Timeout, Active Record calls neither `commit` nor `rollback`.
        def before_commit_records
          super
          has_passed = true
        ensure
          Keeper.of(self)&.finish unless has_passed
        end

        def commit
          keeper = Keeper.of(self) or return super

          begin
            keeper.check
            keeper.undo_jobs if Databases.failed?(connection)
            super
          rescue ::ActiveRecord::ActiveRecordError
            has_database_failed = true
            raise
          ensure
            # If the commit was stopped, as by a lost lease, roll back here. Active Record itself would not after
            # `commit_transaction` or a `throw`. The rollback also waits for an interrupted COMMIT, which must not take
            # effect after the locks are released.
            state.completed? || has_database_failed ? keeper.finish : connection.rollback_transaction(self)
          end
        end

        def rollback
          super
        ensure
          Keeper.of(self)&.finish
        end

        # Releases the locks if `rollback` has not. Rails 6.1 skips `rollback` if the database has rolled back by
        # itself, as after a deadlock.
        def rollback_records
          Keeper.of(self)&.finish
          super
        end
      end

      # Extends Active Record's connections.
      module Connection
        # Releases the locks of a transaction that a disconnect, a reconnect or a reset drops without any callback.
        def reset_transaction(...)
          manager = transaction_manager
          super
        ensure
          dropped = manager && !manager.equal?(transaction_manager) && Databases.outermost(manager)
          Keeper.of(dropped)&.finish if dropped
        end
      end
    end
  end
end
