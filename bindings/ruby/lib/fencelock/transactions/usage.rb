# frozen_string_literal: true

module Fencelock
  class Transactions
    # Records when a connection of Active Record was last used, so that a transaction keeps only the locks under which
    # it has worked. All times are those of {.now}.
    # @api private
    class Usage
      # A statement of PostgreSQL that makes the open transaction read-only, after any comments.
      READ_ONLY = %r{\A(?>\s|/\*.*?\*/)*SET\s+(?:LOCAL\s+|SESSION\s+)?TRANSACTION
                     (?:\b[\w\s,]*\bREAD\s+ONLY|_READ_ONLY\s*(?:=|TO)\s*'?(?:on|true|yes|1))\b}imx
      # SQL that may undo {READ_ONLY}, as the end of the program's own savepoint does.
      READ_WRITE = /READ\s+WRITE|transaction_read_only\W*(?:=|TO\b)|\b(?:ROLLBACK|RELEASE)\b(?!.*active_record_)/i
      # A change behind a `WITH`, which Active Record takes for a read. Literals count too, as their syntax varies.
      HIDDEN_WRITE = %r{\A(?>[\s(]|/\*.*?\*/|--[^\n]*)*WITH\b
                        (?:.*\b(?:(?:INSERT|MERGE)\s+INTO|DELETE\s+FROM)|(?>.*?\bUPDATE(?:[\s"`]|/\*|--)).*\bSET)\b}imx

      # The names of the statements by which Active Record reads the schema, and begins a transaction just before that.
      INTERNAL_NAMES = %w[SCHEMA TRANSACTION].freeze

      class << self
        def now = Process.clock_gettime(Process::CLOCK_MONOTONIC, :nanosecond)

        def of(connection)
          connection.instance_variable_get(:@fencelock_usage) ||
            connection.instance_variable_set(:@fencelock_usage, new(connection))
        end

        # When this thread has last begun a transaction, or joined an open one. `transaction` and `save` join one, and
        # so does a callback that would run at once if there were none.
        def begun_at = Thread.current.thread_variable_get(:fencelock_begun_at) || 0

        def note_begin(time = now) = Thread.current.thread_variable_set(:fencelock_begun_at, time)

        # Runs the block, which adds a callback that does not count as joining a transaction.
        def without_begin = begun_at.then { |time| yield.tap { note_begin(time) } }
      end

      # The {TransactionLeases} of the open transaction, if the block of one of its locks has failed.
      attr_writer :failed_leases

      def initialize(connection)
        @connection = connection
        @used_at = @record_at = @callback_at = @protected_read_at = 0
        @failed_leases = @freed_name = @protected_transaction = @read_only_transaction = @is_driver_watched = nil
      end

      # Notes a release. Returns whether the connection may have been used under the lease. Its statements can't be seen
      # before the hooks are installed.
      def note_release(lease)
        time = lease.taken_at
        return true if @used_at >= time || ((Hooks.installed_at >= time || unseen_driver?) && !read_only?)
        return false unless @protected_read_at >= time && open?(@protected_transaction) && lease.until_commit?
        return true if !read_only? || TransactionLeases.of(@protected_transaction)&.include?(lease)

        @freed_name = lease.name
        false
      end

      # Notes that the program has the driver's own connection, whose statements bypass Active Record. Only those of the
      # pg gem can be watched, as other drivers also send them through objects for prepared statements.
      def watch(driver)
        @is_driver_watched = defined?(::PG::Connection) ? driver.is_a?(::PG::Connection) : false
        return if !@is_driver_watched || driver.instance_variable_defined?(:@fencelock_usage)

        driver.instance_variable_set(:@fencelock_usage, self)
        driver.extend(Hooks.pg_connection)
      end

      # Whether a record with `after_commit` callbacks has joined the transaction since this time.
      def record_since?(time) = @record_at >= time

      # Whether a block was given to the transaction's `after_commit` since this time.
      def callback_since?(time) = @callback_at >= time

      # Runs the block, which sends a statement.
      def running(sql, name, &)
        note_access_mode(sql.b) if sql.is_a?(String)
        note_use(sql) unless INTERNAL_NAMES.include?(name) && !@connection.write_query?(sql)
        @failed_leases ? @failed_leases.busy(&) : yield
      end

      # Notes a callback of any kind. It counts as use even in a read-only transaction, as it may write elsewhere.
      def note_hook = @used_at = Usage.now

      # A record that is no model, as that of after_commit_everywhere, has joined for the sake of its `committed!`.
      def note_record(record)
        @record_at = Usage.note_begin unless record.respond_to?(:_commit_callbacks) && record._commit_callbacks.empty?
        note_hook
      end

      def note_callback = @used_at = @callback_at = Usage.note_begin

      def note_use(sql = nil)
        return note_protected_use(sql) if open?(@protected_transaction)

        @used_at = Usage.now unless read_only?(@connection.replica?)
      end

      def note_transaction(transaction)
        return unless @connection.preventing_writes? && outermost?(transaction)

        @protected_transaction = transaction
        @protected_read_at = 0
        @freed_name = nil
      end

      private

      # A transaction that began in `while_preventing_writes` can lift that protection. Its write may then rest on what
      # it has read under a lock that it did not keep, so it must not commit.
      def note_protected_use(sql)
        may_write = !sql.is_a?(String) || @connection.write_query?(sql) || HIDDEN_WRITE.match?(sql.b)
        return @protected_read_at = Usage.now if read_only?(!may_write && @connection.preventing_writes?)

        @used_at = Usage.now
        TransactionLeases.start(@protected_transaction).freed_name = @freed_name if @freed_name && may_write
      end

      # Whether the program has a `raw_connection` that is not watched. One from before the hooks shows only in that it
      # has turned lazy transactions off.
      def unseen_driver?
        !(@is_driver_watched.nil? ? @connection.transaction_manager.lazy_transactions_enabled? : @is_driver_watched)
      end

      # In doubt, a transaction counts as writable. A savepoint's end also ends its READ ONLY, so only the outermost
      # transaction counts. In MySQL, such statements apply only to later transactions.
      def note_access_mode(sql)
        if (found = READ_ONLY.match(sql)) && !READ_WRITE.match?(found.post_match)
          current = @connection.current_transaction
          @read_only_transaction = current if outermost?(current) && @connection.adapter_name.match?(/postg/i)
        elsif open?(@read_only_transaction) && (READ_WRITE.match?(sql) || @connection.write_query?(sql))
          @read_only_transaction = nil
        end
      end

      # A `while_preventing_writes` inside a transaction doesn't count, as the transaction may write after it. Only
      # Active Record enforces that mode and a replica's, so neither counts once the program has the `raw_connection`.
      def read_only?(is_refused = open?(@protected_transaction) ? @connection.preventing_writes? : @connection.replica?)
        open?(@read_only_transaction) || (is_refused && !@is_driver_watched && !unseen_driver?)
      end

      def open?(transaction) = transaction && !transaction.state.finalized?

      def outermost?(transaction) = transaction.equal?(Databases.outermost(@connection.transaction_manager))
    end
  end
end
