# frozen_string_literal: true

require "digest"

module Fencelock
  module AdvisoryLocks
    # A lease of this thread. Nested blocks and transactions share it, and the last of them releases it.
    # @api private
    class Hold
      # A longer name is replaced by its hash, which leaves room for a client's prefix.
      LONGEST_NAME = 400

      class << self
        def all = Thread.current[:fencelock_advisory_holds] ||= {}

        def lock_name(name) = name.bytesize > LONGEST_NAME ? Digest::SHA256.hexdigest(name) : name

        # Yields the thread's hold of a lock, which it acquires if need be. Returns nil after the `timeout`.
        def use(client, name, shared, timeout)
          user = Object.new
          hold = all[[client, name]] || new(client, name, shared)
          return unless hold.enter(user, shared, timeout)

          yield(hold).tap { hold.leave(user, report_loss: true) }
        ensure
          hold&.leave(user)
        end

        # Programs expect ActiveRecord's error when the server is down.
        def asking
          yield
        rescue UnavailableError => e
          raise ::ActiveRecord::ConnectionNotEstablished, e.message
        end
      end

      attr_reader :lease

      def initialize(client, name, shared)
        @client = client
        @name = name
        @shared = shared
        @users = []
        @all = Hold.all
      end

      # Returns whether the thread has the lock.
      def enter(user, shared = @shared, timeout = nil)
        @users << user
        return reenter(shared) if @lease

        lock = @client.lock(Hold.lock_name(@name), shared:, group: "advisory locks")
        Hold.asking { @lease = lock.acquire(timeout:) }
        @all[[@client, @name]] = self
        true
      rescue AcquireTimeoutError
        false
      end

      def leave(user, report_loss: false)
        return unless @users.delete(user) && @users.empty?

        @all.delete([@client, @name])
        @lease&.release
      rescue Error => e
        # The engine repeats a release without an answer, and logs a loss.
        raise if report_loss && e.is_a?(LockLostError)
      end

      private

      def reenter(shared)
        if @shared && !shared
          reason = "this thread holds #{@name} as shared, and would wait for itself; take the exclusive lock first"
          raise Fencelock.error(WouldDeadlockError, reason, @name)
        end
        @lease.check
        true
      end
    end
    private_constant :Hold

    # Keeps a hold until a transaction ends. ActiveRecord calls it as it calls a record of that transaction.
    # @api private
    class TransactionHold
      def self.all = Thread.current[:fencelock_advisory_transactions] ||= []

      # ActiveRecord calls no record if the connection breaks during a rollback.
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
        connection.add_transaction_record(self)
      end

      def open? = @connection.transaction_open?

      def finish(**)
        @all.delete(self)
        @hold.leave(self)
      end
      alias committed! finish
      alias rolledback! finish

      # The error of a lost lease rolls the transaction back.
      def before_committed!(*) = @hold.lease.check

      def trigger_transactional_callbacks? = true
    end
    private_constant :TransactionHold
  end
end
