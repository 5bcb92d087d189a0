# frozen_string_literal: true

module Fencelock
  class Transactions
    # Holds the leases of one transaction of Active Record, from the first release inside it until its end.
    # @api private
    class Keeper
      # Returns the keeper of a transaction; nil if it has none.
      def self.of(transaction) = transaction.instance_variable_get(:@fencelock_keeper)

      def self.start(transaction)
        Hooks.install
        Thread.handle_interrupt(UNINTERRUPTED) do
          keeper = Orphans.watch { new(transaction.connection) }
          transaction.instance_variable_set(:@fencelock_keeper, keeper)
        end
      end

      # The number of the transaction in the C library.
      attr_reader :number
      # The kept leases by their handles.
      attr_reader :leases
      # For the lease of each finished `once` or `every` job, the states of the transactions and savepoints that have to
      # commit before the job is marked as done.
      attr_reader :jobs
      # The procs to call after the release of the locks.
      attr_reader :postponed

      def initialize(connection)
        @connection = connection
        @owner = connection.owner
        @thread = Thread.current
        @number = FencelockCalls.begin_transaction
        @leases = {}
        @jobs = {}
        @postponed = []
      end

      def ended? = @has_ended

      # Whether nobody can end the transaction: its thread or fiber has died, or has returned the connection.
      def orphaned? = !(@thread.alive? && @owner&.alive? && @connection.owner.equal?(@owner))

      def job_done?(lease) = @jobs[lease]&.all? { |state| state.committed? || !state.finalized? }

      # Keeps the finished jobs from being marked as done, by adding a rolled-back state to each. The keepers of other
      # databases share the arrays of states, so they don't mark the jobs either.
      def undo_jobs
        @jobs.each_value { |states| states << ::ActiveRecord::ConnectionAdapters::TransactionState.new(:rolledback) }
      end

      # Asks the servers to confirm the kept leases before a commit. Raises {LockLostError} if one has ended.
      def check
        return Fencelock.call_uniffi { FencelockCalls.check_transaction(@number) } unless @has_ended

        name = @leases.each_value.first&.name or return
        raise Fencelock.error(LockLostError, "lock #{name.inspect} was released before the commit, as its " \
                                             "transaction had lost its connection; repeat the transaction", name)
      end

      # Marks the committed jobs as done, releases the locks, and runs the postponed calls. It raises no failure of
      # these, as the commit has already decided the result. A second call does nothing.
      def finish
        return if @has_ended

        begin
          @jobs.each { |lease, states| mark_done(lease) if states.all?(&:committed?) }
        ensure
          release
        end
        @postponed.shift.call while @postponed.any?
      end

      private

      def mark_done(lease)
        lease.mark_done
      rescue Error => e
        text = "the job of lock #{lease.name.inspect} has committed, but may run again: #{e.message}"
        Fencelock.logger.warn(LogMessage.new(text, text, {lock: lease.name}))
      end

      def release
        set = nil
        Thread.handle_interrupt(UNINTERRUPTED) do
          @has_ended = true
          free = FencelockCalls.end_transaction(@number).map { |handle| @leases.fetch(handle) }
          set = LeaseSet.new(free) if free.any?
          Orphans.forget(self)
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
