# frozen_string_literal: true

module Fencelock
  module AdvisoryLocks
    # The methods that are added to every model. Its records delegate three of them to {ClassMethods}.
    module Model
      # @api private
      def self.install(base)
        # Prepending puts these methods before those of the gem with_advisory_lock, which `super` then reaches.
        base.singleton_class.prepend(ClassMethods)
        base.include(self)
        ::ActiveRecord::ConnectionAdapters::TransactionManager.prepend(TransactionHold::Sweep)
        ::ActiveRecord::ConnectionAdapters::Transaction.prepend(Hold::CommitCheck, TransactionHold::Ending)
      end

      def with_advisory_lock(...) = self.class.with_advisory_lock(...)
      def with_advisory_lock!(...) = self.class.with_advisory_lock!(...)
      def advisory_lock_exists?(...) = self.class.advisory_lock_exists?(...)

      # The methods that are added to every model class.
      module ClassMethods
        # Runs the block under a lock, and returns its result; false if the lock was not acquired in time. A block with
        # a parameter gets the {Lease}. The lock is reentrant for its fiber.
        #
        # - `timeout_seconds`, or a number in place of the options: the longest wait. Default: no limit.
        # - `shared`: whether others may hold the lock too if they also set `shared`. Default false.
        # - `transaction`: whether the lock is held until the open transaction ends. Default false.
        # - `disable_query_cache`: whether the block runs without ActiveRecord's query cache. Default false.
        # - `blocking`: no effect, as every waiter is notified.
        #
        # Raises ActiveRecord::ConnectionNotEstablished if the server can't be reached, {LockLostError} after the block
        # if the lease was lost, and {WouldDeadlockError} for an exclusive lock inside the shared one, or for a wait
        # in another fiber of the holder's thread, without a scheduler. After a loss, each transaction that begins in
        # the block raises {LockLostError} too, and rolls back.
        def with_advisory_lock(name, options = {}, &)
          outcome = with_advisory_lock_result(name, options, &)
          outcome.lock_was_acquired? && outcome.result
        end

        # As {#with_advisory_lock}, but raises `WithAdvisoryLock::FailedToAcquireLock` if the time is over.
        def with_advisory_lock!(name, options = {}, &)
          outcome = with_advisory_lock_result(name, options, &)
          outcome.lock_was_acquired? ? outcome.result : raise(::WithAdvisoryLock::FailedToAcquireLock, name)
        end

        # As {#with_advisory_lock}, but returns a {Result}.
        def with_advisory_lock_result(name, options = {}, &block)
          request = Request.new(self, name, options)
          return request.run(block) unless defined?(super)

          outer = super(name, options) { request.run(block) }
          outer.lock_was_acquired? ? outer.result : outer
        end

        # Whether any thread or process holds the lock.
        def advisory_lock_exists?(name) = Request.new(self, name, {}).held? || (defined?(super) ? super : false)

        # The name of the thread's outermost lock, with its prefix; nil if there is none.
        def current_advisory_lock = current_advisory_locks.first

        # The names of the locks whose blocks this thread is running, the outermost first.
        def current_advisory_locks = Request.names.uniq
      end
    end

    # One call of `with_advisory_lock`.
    # @api private
    class Request
      OPTIONS = %i[timeout_seconds shared transaction disable_query_cache blocking].freeze

      def self.names = Thread.current[:fencelock_advisory_names] ||= []

      def initialize(model, name, options)
        @options = options.respond_to?(:fetch) ? options : {timeout_seconds: options}
        @options.assert_valid_keys(*OPTIONS)
        @model = model
        Fencelock.refuse_address(name, name.to_s)
        @name = "#{ENV.fetch("WITH_ADVISORY_LOCK_PREFIX", nil)}#{name}"
        @deadline = @options[:timeout_seconds]&.then { |seconds| now + seconds.to_f }
      end

      def held?
        AdvisoryLocks.with_client(@model) do |client|
          Hold.translate_outage { client.inspect_lock(Hold.lock_name(@name)).holders.any? }
        end
      end

      def run(block) = AdvisoryLocks.with_client(@model) { |client| run_with(client, block) }

      private

      def run_with(client, block)
        connection = transaction_connection if @options[:transaction]
        outcome = Hold.use(client, @name, @options[:shared] ? true : false, @deadline && (@deadline - now)) do |hold|
          TransactionHold.new(hold, connection) if connection
          Result.new(true, tracking_name { call(block, hold.lease) })
        end
        outcome || Result.new(false)
      end

      def transaction_connection
        @model.connection_pool.with_connection do |connection|
          return connection if connection.transaction_open?
        end
        raise ArgumentError, "transaction-level advisory locks require an active transaction"
      end

      def tracking_name
        Request.names.push(@name)
        yield
      ensure
        Request.names.pop
      end

      def call(block, lease)
        return unless block

        # A lambda without a parameter would refuse the lease.
        arguments = block.arity.zero? ? [] : [lease]
        @options[:disable_query_cache] ? @model.uncached { block.call(*arguments) } : block.call(*arguments)
      end

      def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)
    end
    private_constant :Request
  end
end
