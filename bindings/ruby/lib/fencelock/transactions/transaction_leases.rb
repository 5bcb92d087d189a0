# frozen_string_literal: true

module Fencelock
  class Transactions
    # Holds the leases of one transaction of Active Record, from the first release inside it until its end.
    #
    # A lock *covers* the `after_commit` callbacks that were registered under it, if they would have run before its
    # release without the outer transaction. A second transaction of the C library keeps such a lease until the last
    # covered callback has run. Earlier callbacks find the lock held, too: the program may rely on their order.
    # @api private
    class TransactionLeases
      FREED = "is already free, as this transaction could only read under it, but has written since; begin the " \
              "transaction outside while_preventing_writes, or set until_commit: false if the lock protects no rows"

      # Returns the leases of a transaction; nil if it has none.
      def self.of(transaction) = transaction.instance_variable_get(:@fencelock_leases)

      # The leases that this fiber's committed transactions still hold for callbacks.
      def self.in_callbacks = (Thread.current[:fencelock_in_callbacks] ||= []).tap { |all| all.reject!(&:ended?) }

      # Returns the leases of a transaction, and makes them if it has none.
      def self.start(transaction)
        of(transaction) || Thread.handle_interrupt(UNINTERRUPTED) do
          leases = Orphans.watch { new(transaction.connection) }
          transaction.instance_variable_set(:@fencelock_leases, leases)
        end
      end

      # The kept leases by their handles.
      attr_reader :by_handle
      # For the lease of each finished `once` or `every` job, the states of the transactions and savepoints that have to
      # commit before the job is marked as done.
      attr_reader :jobs
      # The procs to call after the release of the locks.
      attr_reader :postponed
      # The name of a lock that the transaction would have kept, had it been known to write later.
      attr_writer :freed_name

      def initialize(connection)
        @connection = connection
        @owner = connection.owner
        @thread = Thread.current
        @usage = Usage.of(connection)
        @number = FencelockCalls.begin_transaction
        @number_for_callbacks = @freed_name = nil
        @running_statements = 0
        @by_handle = {}
        @jobs = {}
        @postponed = []
      end

      # The numbers of the transactions in the C library that have not ended.
      def numbers = [@number, @number_for_callbacks].compact

      def ended? = numbers.empty?

      def include?(lease) = @by_handle.key?(Native.signed(lease.handle))

      # Prepares to keep a lease. Returns the numbers of the transactions that have to keep it.
      def offer(handle, lease)
        @by_handle[handle] = lease
        has_callback = @usage.callback_since?(lease.taken_at)
        is_covering = (has_callback || @usage.record_since?(lease.taken_at)) && Usage.begun_at >= lease.taken_at
        return [*@number] unless is_covering && @number

        @covers_callback ||= has_callback
        Usage.without_begin { mark_last_covered }
        [@number, @number_for_callbacks ||= FencelockCalls.begin_transaction]
      end

      # Reports that a lock's block has raised. The C library then needs to know when the transaction is idle.
      def note_failure
        FencelockCalls.note_failed_block(numbers)
        @usage.failed_leases = self
      end

      # Runs a statement after {#note_failure}. Statements nest if one has to create a savepoint first.
      def busy
        note_activity(+1)
        yield
      ensure
        note_activity(-1)
      end

      # Whether nobody can end the transaction: its thread or fiber has died, or has returned the connection.
      def orphaned? = !(@thread.alive? && @owner&.alive? && @connection.owner.equal?(@owner))

      def job_done?(lease) = @jobs[lease]&.all? { |state| state.committed? || !state.finalized? }

      # Keeps the finished jobs from being marked as done, by adding a rolled-back state to each. The transactions of
      # other databases share the arrays of states, so they don't mark the jobs either.
      def undo_jobs
        @jobs.each_value { |states| states << ::ActiveRecord::ConnectionAdapters::TransactionState.new(:rolledback) }
      end

      # Asks the servers to confirm the kept leases before a commit. Raises {LockLostError} if one has ended.
      def check
        raise Fencelock.error(LockLostError, "lock #{@freed_name.inspect} #{FREED}", @freed_name) if @freed_name
        return Fencelock.call_uniffi { FencelockCalls.check_transaction(@number) } if @number

        name = @by_handle.each_value.first&.name or return
        raise Fencelock.error(LockLostError, "lock #{name.inspect} was released before the commit, as its " \
                                             "transaction had lost its connection; repeat the transaction", name)
      end

      # Marks the committed jobs as done, releases the locks, and runs the postponed calls. It raises no failure of
      # these, as the commit has already decided the result. A second call does nothing.
      def finish
        begin
          end_transaction
        ensure
          release { @number_for_callbacks.tap { @number_for_callbacks = nil } } if @number_for_callbacks
        end
        @postponed.shift.call while @postponed.any?
      end

      # As {#finish}, but leaves the locks held that cover callbacks.
      def finish_commit
        return finish unless @number_for_callbacks

        TransactionLeases.in_callbacks << self
        end_transaction
      end

      private

      def note_activity(change)
        @running_statements += change
        numbers.each { |number| FencelockCalls.note_transaction_activity(number, @running_statements.positive?) }
      end

      # Arranges for {#finish} after the callbacks that are registered so far, unless this is called again. Active
      # Record runs the callbacks of all records first, and then the blocks.
      def mark_last_covered
        mark = @last_mark = Object.new
        ending = -> { finish if mark.equal?(@last_mark) }
        current = @connection.current_transaction
        @covers_callback ? current.after_commit(&ending) : current.add_record(HookMarker.new(&ending))
      end

      def end_transaction
        return unless @number

        begin
          @jobs.each { |lease, states| mark_done(lease) if states.all?(&:committed?) }
        ensure
          release { @number.tap { @number = nil } }
        end
      end

      def mark_done(lease)
        lease.mark_done
      rescue Error => e
        text = "the job of lock #{lease.name.inspect} has committed, but may run again: #{e.message}"
        Fencelock.logger.warn(LogMessage.new(text, text, {lock: lease.name}))
      end

      # Ends the transaction of the C library whose number the block takes, and releases its leases.
      def release
        set = nil
        Thread.handle_interrupt(UNINTERRUPTED) do
          number = yield or next
          @usage.failed_leases = nil
          free = FencelockCalls.end_transaction(number).map { |handle| @by_handle.fetch(handle) }
          set = LeaseSet.new(free) if free.any?
          Orphans.forget(self) if ended?
        end
        set&.release_now
      rescue Error => e
        # Debug level is enough, as the engine already warns of a loss and of an outage.
        text = "the release at the end of a transaction failed: #{e.message}"
        Fencelock.logger.add(Logger::DEBUG, LogMessage.new(text, text, {lock: e.lock}.compact))
      ensure
        set&.free
      end
    end
  end
end
