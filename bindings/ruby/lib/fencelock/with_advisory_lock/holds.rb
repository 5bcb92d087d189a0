# frozen_string_literal: true

require "digest/sha2"

module Fencelock
  module AdvisoryLocks
    # A lease of this thread. Nested blocks and transactions share it, and the last of them releases it.
    # @api private
    class Hold
      # A longer name is replaced by its hash, which leaves room for a client's prefix.
      MAX_NAME_BYTES = 400
      # The gem with_advisory_lock sleeps for 50 to 150 ms between its attempts.
      RETRY_INTERVAL_MS = 100.0

      # Rolls a transaction back if its thread has lost a lock. The database's own advisory locks end with their
      # connection, so programs rely on this.
      module CommitCheck
        def before_commit_records = super.tap { Hold.all.each_value(&:raise_loss) }
      end

      class << self
        def all = Thread.current[:fencelock_advisory_holds] ||= {}

        def lock_name(name) = name.bytesize > MAX_NAME_BYTES ? Digest::SHA256.hexdigest(name) : name

        # Yields the thread's hold of a lock, acquiring the lock if needed. Returns nil if the `timeout` expires.
        def use(client, name, shared, timeout)
          user = Object.new
          hold = all[[client, name]] || new(client, name, shared)
          return unless hold.enter(user, shared, timeout)

          result = Fencelock.checking_early_exit([hold.lease]) do
            Scopes.inside([hold.lock], [hold.lease]) { yield hold }
          end
          hold.leave(user, report_loss: true)
          result
        ensure
          hold&.leave(user)
        end

        # Converts UnavailableError to ActiveRecord's error, which callers expect when the database is down.
        def translate_outage
          yield
        rescue UnavailableError => e
          raise ::ActiveRecord::ConnectionNotEstablished, e.message
        end
      end

      attr_reader :lock, :lease

      def initialize(client, name, shared)
        @client = client
        @name = name
        @shared = shared
        @users = []
        @all = Hold.all
      end

      # Adds a user of the hold, and acquires the lock for the first one. Returns whether the thread has the lock.
      def enter(user, shared = @shared, timeout = nil)
        @users << user
        return reenter(shared) if @lease

        lock = @client.lock(Hold.lock_name(@name), shared:, group: "advisory locks")
        # Like the gem with_advisory_lock, get a free lock however short the timeout is, and accept a server that may
        # evict the lock.
        @lock = lock.retrying_every(RETRY_INTERVAL_MS).for_drop_in
        Hold.translate_outage { @lease = @lock.acquire(timeout:) }
        @all[[@client, @name]] = self
        true
      rescue AcquireTimeoutError
        false
      end

      def raise_loss
        @lease.check
      rescue NotHeldError
        # The block has released or detached the lease on purpose.
      rescue LockLostError => e
        # A forked child inherits the holds, while its parent still has their locks.
        raise unless e.reason == :forked
      end

      def leave(user, report_loss: false)
        return unless @users.delete(user) && @users.empty?

        @all.delete([@client, @name])
        @lease&.release
      rescue Error => e
        # Other errors are dropped, as the engine retries an unconfirmed release, and logs a loss.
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
  end
end
