# frozen_string_literal: true

module Fencelock
  # Up to 10,000 locks that are held together: all or none. {Client#lock_all} makes it.
  class Locks
    # @api private
    def initialize(locks)
      raise Fencelock.invalid("lock_all was given no locks; give at least one") if locks.empty?

      @locks = locks
      @first = locks.first.combined_with(locks.drop(1))
    end

    # Acquires all locks, runs the block with their {Leases}, and always releases the locks. Returns the block's result.
    # After a loss, the other leases are kept until the block has ended.
    #
    # `timeout` is the longest wait for all locks together, in seconds. The errors are those of {Lock#synchronize}. They
    # name the lock that was unavailable, and no lock is held afterwards. {LockLostError} names the first lock that was
    # lost, even if the block has released that lease itself.
    def with_locks(timeout: nil)
      held = []
      @first.acquire_into(held, timeout)
      leases = collect_leases(held)
      result = Fencelock.checking_early_exit(held) { yield leases }
      held.first.leave
      result
    ensure
      # This only releases if the block was left early.
      held&.first&.release_nowait
    end

    # As {#with_locks}, but the block gets each lease as an argument of its own: `|from, to|` or `|*leases|`.
    #
    # Raises {InvalidArgumentError} if there are several locks, and the block has one parameter. That would get only the
    # first lease, so `check` or a fenced write on it would cover only one lock.
    def synchronize(timeout: nil, &block)
      if block&.arity == 1 && @locks.size > 1
        raise Fencelock.invalid("the block of lock_all(…).synchronize has one parameter, which would get only the " \
                                "first lease; use with_locks { |leases| … } for all of them, or write |first, *|")
      end

      with_locks(timeout:) { |leases| yield(*leases) }
    end

    # Acquires all locks, and waits in the queue of each that is taken. Returns {Leases}, which the caller must release.
    # `timeout` and the errors are those of {#with_locks}.
    def acquire(timeout: nil)
      refuse_block("acquire") if block_given?
      collect_leases([@first.acquire(timeout:)])
    end

    # Acquires all locks if they are free at this moment. Returns their {Leases}; nil if one is taken.
    def try_acquire
      refuse_block("try_acquire") if block_given?
      @first.try_acquire&.then { |first| collect_leases([first]) }
    end

    def inspect = "#<Fencelock::Locks #{@locks.map { |lock| lock.name.inspect }.join(" ")}>"

    private

    def refuse_block(call) = Fencelock.refuse_block(call, "use with_locks, which also releases the locks")

    # Returns all leases of an acquire. `held` has the first one, which carries the others. The set takes its place
    # there, where the caller's `ensure` finds it.
    def collect_leases(held)
      Thread.handle_interrupt(UNINTERRUPTED) do
        first = held.first
        held[0] = LeaseSet.new([first] + @locks.drop(1).map { |lock| first.next(lock.name) })
        Leases.new(held.first)
      end
    end
  end
end
