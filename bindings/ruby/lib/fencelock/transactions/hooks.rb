# frozen_string_literal: true

module Fencelock
  class Transactions
    # Reports the use of a connection to its {Usage}, and the end of a transaction to its {TransactionLeases}. Active
    # Record's own callbacks can't do that, as they run in the order of their registration. The check of the leases must
    # follow the program's `before_commit` callbacks, and their release must precede its `after_commit` callbacks.
    # @api private
    module Hooks
      @installed_at = nil

      class << self
        # The {Usage.now} from which on the hooks have seen everything.
        attr_reader :installed_at

        # Installs the hooks, which also apply to transactions that are open. Returns nil without Active Record.
        def install = @installed_at || (prepend_all(::ActiveRecord::ConnectionAdapters) if Databases.loaded?)

        # Returns a module for a `raw_connection` of the pg gem, which reports each call as a use.
        def pg_connection
          @pg_connection ||= ::PG::Connection.public_instance_methods(false).each_with_object(Module.new) do |name, all|
            all.define_method(name) { |*rest, &block| @fencelock_usage.note_use.then { super(*rest, &block) } }
            all.send(:ruby2_keywords, name)
          end
        end

        private

        def prepend_all(adapters)
          adapters::AbstractAdapter.prepend(Connection)
          adapters::TransactionManager.prepend(Manager)
          adapters::Transaction.prepend(Records)
          if adapters::Transaction.method_defined?(:after_commit)
            adapters::Transaction.prepend(Callbacks)
            ::ActiveRecord::Transaction.prepend(PublicTransaction)
            ::ActiveRecord::Base.singleton_class.prepend(Model)
          end
          # Savepoints need the hooks, too: inside a test's transaction, the program's outermost one is a savepoint.
          [adapters::RealTransaction, adapters::SavepointTransaction].each { |kind| kind.prepend(Transaction) }
          @installed_at = Usage.now
        end
      end

      # Notes the records that have callbacks, or a write that waits for the commit.
      module Records
        def add_record(record, is_finalized = true) # rubocop:disable Style/OptionalBooleanParameter
          Usage.of(connection).note_record(record) if is_finalized
          super
        end
      end

      # Notes the blocks that wait for the end of a transaction, since Rails 7.2.
      module Callbacks
        def before_commit(...) = super.tap { Usage.of(connection).note_hook }

        def after_commit(...) = super.tap { Usage.of(connection).note_callback }
      end

      # Extends the object that `transaction` yields, since Rails 7.2. A block for a transaction that the program has
      # opened around the lock is meant to run after the lock's block, so the lock does not cover it.
      module PublicTransaction
        def after_commit(...) = open? ? Usage.without_begin { super } : super
      end

      # Extends the models' class, since Rails 7.2. Outside a transaction, this object runs its callbacks at once.
      module Model
        def current_transaction = super.tap { Usage.note_begin }
      end

      # Extends the stack of a connection's transactions.
      module Manager
        def begin_transaction(...)
          Usage.note_begin
          super.tap { |transaction| Usage.of(transaction.connection).note_transaction(transaction) }
        end

        # Releases the locks that were kept for the `after_commit` callbacks, if an error has ended those early.
        def commit_transaction
          transaction = current_transaction
          super
        ensure
          TransactionLeases.of(transaction)&.then { |leases| leases.finish if transaction.state.completed? }
        end
      end

      # Extends Active Record's transactions.
      module Transaction
        # Releases the locks if a `before_commit` callback doesn't return. After a `throw`, as by older versions of
        # Timeout, Active Record calls neither `commit` nor `rollback`.
        def before_commit_records
          super
          has_passed = true
        ensure
          TransactionLeases.of(self)&.finish unless has_passed
        end

        def commit
          leases = TransactionLeases.of(self) or return super

          begin
            leases.check
            leases.undo_jobs if Databases.failed?(connection)
            super
          rescue ::ActiveRecord::ActiveRecordError
            has_database_failed = true
            raise
          ensure
            # If the commit was stopped, as by a lost lease, roll back here. Active Record itself would not after
            # `commit_transaction` or a `throw`. The rollback also waits for an interrupted COMMIT, which must not take
            # effect after the locks are released.
            if state.committed?
              leases.finish_commit
            else
              state.completed? || has_database_failed ? leases.finish : connection.rollback_transaction(self)
            end
          end
        end

        def rollback
          super
        ensure
          TransactionLeases.of(self)&.finish
        end

        # Releases the locks if `rollback` has not. Rails 6.1 skips `rollback` if the database has rolled back by
        # itself, as after a deadlock.
        def rollback_records
          TransactionLeases.of(self)&.finish
          super
        end
      end

      # Extends Active Record's connections.
      module Connection
        def transaction(...)
          Usage.note_begin
          super
        end

        def raw_connection = super.tap { |driver| Usage.of(self).watch(driver) }

        # Releases the locks of a transaction that a disconnect, a reconnect or a reset drops without any callback.
        def reset_transaction(...)
          manager = transaction_manager
          super
        ensure
          dropped = manager && !manager.equal?(transaction_manager) && Databases.outermost(manager)
          TransactionLeases.of(dropped)&.finish if dropped
        end

        private

        # Every statement passes through this method. Its notification can't serve, as programs unsubscribe all
        # listeners of it to silence the log.
        def log(sql, name = "SQL", *, **) = Usage.of(self).running(sql, name) { super }
      end
    end
  end
end
