# frozen_string_literal: true

module Fencelock
  # Up to 10,000 locks that are held together: all or none. {Client#lock_all} makes it.
  class Locks
    # @api private
    def initialize(locks)
      unless !locks.empty? && locks.all?(Lock)
        raise Fencelock.invalid("lock_all was given #{locks.inspect}; give locks, at least one")
      end

      @locks = locks
      @first = locks.first.combined_with(locks.drop(1))
    end

    # Acquires all locks, runs the block with the leases, and always releases the locks. The leases are in the order of
    # the locks. Returns the block's result.
    #
    # `timeout` is the longest wait for all locks together, in seconds. The errors are those of {Lock#synchronize}. They
    # name the lock that was unavailable, and no lock is held afterwards.
    def synchronize(timeout: nil)
      leases = []
      @first.acquire_into(leases, timeout)
      collect_other_leases(leases.first, leases)
      result = Fencelock.checking_early_exit(leases) { yield(*leases) }
      leave_all(leases)
      result
    ensure
      # This only releases if the block was left early.
      Thread.handle_interrupt(UNINTERRUPTED) { in_release_order(leases).each(&:release_nowait) } if leases
    end

    # Acquires all locks, and waits in the queue of each that is taken. Returns the leases, and the caller must release
    # each. `timeout` and the errors are those of {#synchronize}.
    def acquire(timeout: nil) = all_leases(@first.acquire(timeout:))

    # Acquires all locks if they are free at this moment. Returns their leases; nil if one is taken.
    def try_acquire = @first.try_acquire&.then { |first| all_leases(first) }

    def inspect = "#<Fencelock::Locks #{@locks.map { |lock| lock.name.inspect }.join(" ")}>"

    private

    # Sends the releases together, and raises only after the last response. No other error may hide a loss.
    def leave_all(leases)
      waits = in_release_order(leases).to_h { |lease| [lease, lease.begin_leave] }
      failures = leases.filter_map { |lease| waits[lease].call }
      Fencelock.ending_scope { raise failures.grep(LockLostError).first || failures.first } unless failures.empty?
    end

    # A waiting set queues at its first name. If that comes last, it finds the others free.
    def in_release_order(leases) = leases.sort_by(&:name).reverse

    def all_leases(first) = [first].tap { |leases| collect_other_leases(first, leases) }

    # Appends the leases of the other locks to `leases`, where the caller's `ensure` finds them.
    def collect_other_leases(first, leases)
      Thread.handle_interrupt(Object => :never) do
        @locks.drop(1).each { |lock| leases << first.next(lock.name) }
      end
    end
  end

  # Elects one leader among its candidates: the holder of a lock. {Client#election} creates it.
  class Election
    # @api private
    def initialize(client, lock)
      @client = client
      @lock = lock
    end

    # Waits until this candidate leads, and runs the block with the lease. The next candidate leads when the block ends.
    # Without a block, it returns the lease, which the caller must release. The leader is notified of a loss
    # ({Lease#on_lost}) before another candidate leads.
    def campaign(&) = block_given? ? @lock.synchronize(&) : @lock.acquire

    # Returns the current leader, a {Holder}; nil if there is none.
    def leader = @client.inspect_lock(@lock.name).holders.first

    # Follows the leader, without being a candidate. Yields the current leader, and then each change: a {Holder}, or nil
    # while nobody leads. Without a block, it returns an Enumerator.
    #
    # The client polls every 0.25 s, so it can miss a shorter term. An outage does not end the watch; `break`, Timeout,
    # Thread#raise and Thread#kill do. Raises {ClosedError} when the client is closed.
    def watch
      return to_enum(:watch) unless block_given?

      known = nil
      # `loop` would swallow a StopIteration of the block.
      while true # rubocop:disable Style/InfiniteLoop
        leader = @client.await_change(@lock.name, known).holders.first
        known = leader ? leader.id.dup : ""
        yield leader
      end
    end

    def inspect = "#<Fencelock::Election #{@lock.name.inspect}>"
  end

  # A job that runs once for each tick or period.
  # @api private
  module Once
    def self.run(lock, timeout, job)
      lock.synchronize(timeout:) do |lease|
        next false if lease.done?

        call_job(job, lease)
        lease.mark_done
        true
      end
    end

    # Calls the job, and warns if it ends with neither a result nor an error. Such an exit can't count as done, as
    # older versions of Timeout end a block by `throw`, which looks the same as `return` from here.
    def self.call_job(job, lease)
      is_silent_exit = true
      job.call(lease)
      is_silent_exit = false
    rescue Exception => e # rubocop:disable Lint/RescueException
      is_silent_exit = e.is_a?(SystemExit) && e.success?
      raise
    ensure
      warn_not_done(lease.name) if is_silent_exit
    end

    def self.warn_not_done(name)
      text = "the job of lock #{name.inspect} does not count as done, so the next caller runs it again: its block " \
             "was left by return, break, throw, exit, Timeout or Thread#kill; to end a job early as done, use `next`"
      Fencelock.logger.warn(LogMessage.new(text, text, {lock: name}))
    end

    def self.run_if_due(lock, job)
      has_begun = false
      run(lock, 0, lambda { |lease|
        has_begun = true
        job.call(lease)
      })
    rescue AcquireTimeoutError
      # The job's own timeout, on another lock, is a failure and not a skip.
      has_begun && raise
    end
  end
  private_constant :Once
end
