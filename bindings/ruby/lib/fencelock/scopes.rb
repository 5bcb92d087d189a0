# frozen_string_literal: true

module Fencelock
  # Tracks the blocks of `synchronize` and `with_locks` that each fiber is inside, to refuse a wait for a lock that such
  # a block holds. A lease from `acquire` doesn't count, as another thread may be about to release it.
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

    # The scopes that a fiber is inside, the outermost first.
    Stack = Struct.new(:fiber, :scopes)

    class << self
      # Runs a block, and records meanwhile that this fiber holds these locks with these leases.
      def inside(locks, leases)
        scopes = (own_stack || new_stack).scopes
        depth = scopes.size
        begin
          scopes << Scope.new(locks, leases, leases.map(&:loans))
          yield
        ensure
          scopes.pop if scopes.size > depth
        end
      end

      # Raises {WouldDeadlockError} if one of these locks is held by a block that can't go on while the caller waits.
      # `try_acquire` and a timeout of 0 don't wait, so they are never refused.
      def refuse_nested(locks, timeout)
        scopes = stopped_by_wait
        return if scopes.nil? || scopes.empty?
        return if Lock::TRY.equal?(timeout) || (timeout.is_a?(Numeric) && timeout <= 0)

        locks.each do |lock|
          held = scopes.filter_map { |scope| scope.holding(lock.key) }
          raise deadlock(lock.name, timeout) if held.any? && !lock.options.fit_beside?(held.map(&:options))
        end
      end

      private

      # Returns this fiber's stack, or nil. It checks the stack's fiber, as ActionController::Live copies a fiber's
      # variables to another thread, which must not share the stack.
      def own_stack = Thread.current[:fencelock_scopes]&.then { |stack| stack if stack.fiber.equal?(Fiber.current) }

      # Makes this fiber's stack, and lists it on the thread. That list is weak, so that an unfinished fiber can be
      # garbage-collected.
      def new_stack
        thread = Thread.current
        stacks = thread.thread_variable_get(:fencelock_stacks)
        stacks ||= thread.thread_variable_set(:fencelock_stacks, ObjectSpace::WeakMap.new)
        thread[:fencelock_scopes] = Stack.new(Fiber.current, []).tap { |stack| stacks[stack] = true }
      end

      # Returns the scopes that can't go on while this fiber waits. With a scheduler, those are only its own. Without
      # one, the wait stops all fibers of the thread.
      def stopped_by_wait
        return own_stack&.scopes if Fiber.current_scheduler

        Thread.current.thread_variable_get(:fencelock_stacks)&.keys&.flat_map(&:scopes)
      end

      def deadlock(name, timeout)
        text = "lock #{name.inspect}: a block of the caller's thread holds this lock, so it would wait for itself; " \
               "take the lock only once, and pass its lease to the inner code"
        Fencelock.error(WouldDeadlockError, text, name).tap { |error| error.extend(InPlaceOfTimeout) if timeout }
      end
    end
  end
  private_constant :Scopes
end
