# frozen_string_literal: true

module Fencelock
  # Tracks the blocks of `synchronize` and `with_locks` that each fiber is inside, and refuses a wait that one of them
  # blocks. A lease from `acquire` doesn't count, as another thread may be about to release it.
  # @api private
  module Scopes
    # The locks of a block, their leases in the same order, and each lease's {Lease#loans} at the block's start.
    Scope = Struct.new(:locks, :leases, :loans) do
      # Returns the lock with this key, if the block still uses its lease.
      def holding(key)
        @indexes ||= locks.each_with_index.to_h { |lock, index| [lock.key, index] }
        index = @indexes[key] or return
        locks[index] if leases[index].held? && !leases[index].kept_since?(loans[index])
      end
    end

    class << self
      # Runs a block that holds these locks by these leases.
      def inside(locks, leases)
        outer = Thread.current[:fencelock_scopes]
        begin
          Thread.current[:fencelock_scopes] = [*outer, Scope.new(locks, leases, leases.map(&:loans))]
          yield
        ensure
          Thread.current[:fencelock_scopes] = outer
        end
      end

      # Raises {WouldDeadlockError} if a wait for these locks could only end after the caller's own block. A try and a
      # timeout of 0 are no waits.
      def refuse_nested(locks, timeout)
        scopes = Thread.current[:fencelock_scopes] or return
        return if Lock::TRY.equal?(timeout) || (timeout.is_a?(Numeric) && timeout <= 0)

        locks.each do |lock|
          held = scopes.filter_map { |scope| scope.holding(lock.key) }
          raise deadlock(lock.name, timeout) if held.any? && !lock.options.fit_beside?(held.map(&:options))
        end
      end

      private

      def deadlock(name, timeout)
        text = "lock #{name.inspect}: the caller is inside a block that holds this lock, and would wait for itself; " \
               "take the lock only once, and pass its lease to the inner code"
        Fencelock.error(WouldDeadlockError, text, name).tap { |error| error.extend(InPlaceOfTimeout) if timeout }
      end
    end
  end
  private_constant :Scopes
end
