# frozen_string_literal: true

module Fencelock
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

    def inspect = Passwords.hide("#<Fencelock::Election #{@lock.name.inspect}>")
  end

  # A job that runs once for each tick or period.
  # @api private
  module Once
    def self.run(lock, timeout, job)
      lock.synchronize(timeout:) do |lease|
        next false if lease.done? || Transactions.current&.job_done?(lease)

        call_job(job, lease)
        mark_done(lease)
        true
      end
    end

    # Marks a job as done. If a database transaction keeps the job's lease, that happens only at the commit.
    def self.mark_done(lease)
      transactions = Transactions.current
      is_kept = transactions && (lease.kept? || lease.keep(transactions))
      is_kept ? transactions.mark_done_at_commit(lease) : lease.mark_done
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
