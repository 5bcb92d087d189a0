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
      acquire_into(held, timeout)
      result = Fencelock.checking_early_exit(held) do
        Scopes.inside(@locks, held.first.members) { yield Leases.new(held.first) }
      end
      held.first.leave
      result
    ensure
      # This only releases if the block was left early, as by an error. Otherwise `leave` has released the leases.
      held&.each(&:release_nowait)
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
      acquire_leases(timeout)
    end

    # Acquires all locks if they are free at this moment. Returns their {Leases}; nil if one is taken.
    def try_acquire
      refuse_block("try_acquire") if block_given?
      acquire_leases(Lock::TRY)
    rescue AcquireTimeoutError
      nil
    end

    def inspect = Passwords.hide("#<Fencelock::Locks #{@locks.map { |lock| lock.name.inspect }.join(" ")}>")

    private

    def refuse_block(call) = Fencelock.refuse_block(call, "use with_locks, which also releases the locks")

    def acquire_leases(timeout)
      held = []
      acquire_into(held, timeout)
      held.first.members.each(&:note_run) unless Lock::TRY.equal?(timeout)
      Leases.new(held.first).tap { held.clear }
    ensure
      held&.each(&:release_nowait)
    end

    # Acquires all locks, and leaves their LeaseSet in `held`. After an error, `held` has the leases that the caller's
    # `ensure` has to release.
    def acquire_into(held, timeout)
      Scopes.refuse_nested(@locks, timeout)
      if (transactions = Transactions.current)
        acquire_in_transactions(held, timeout, transactions)
      else
        @first.request_into(held, timeout)
        join(held, @locks, {})
      end
      Transactions::Databases.clear_query_caches
    end

    # Borrows the leases that the transactions keep, and acquires only the other locks.
    def acquire_in_transactions(held, timeout, transactions)
      lent = {}
      default_timeout = nil
      wanted = @locks.reject.with_index do |lock, index|
        lock_timeout = lock.borrow_into(held, transactions)
        next lent[index] = held.last if held.size > lent.size

        default_timeout ||= lock_timeout
        false
      end
      first = lent.empty? ? @first : wanted.first&.combined_with(wanted.drop(1))
      transactions.explaining_timeout { first.request_into(held, timeout || default_timeout) } if first
      join(held, wanted, lent)
    end

    # Replaces the leases in `held` by one LeaseSet. The last lease in `held` belongs to the first of the `acquired`
    # locks, and its `next` gives the leases of the other ones. `lent` has the borrowed leases by the indexes of their
    # locks.
    def join(held, acquired, lent)
      Thread.handle_interrupt(UNINTERRUPTED) do
        first = held.last
        leases = [first] + acquired.drop(1).map { |lock| first.next(lock) }
        held.replace([LeaseSet.new(Array.new(@locks.size) { |index| lent[index] || leases.shift })])
      end
    end
  end
end
