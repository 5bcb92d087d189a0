# frozen_string_literal: true

require_relative "../fencelock"
require_relative "full_server"
require_relative "job_client"
require_relative "job_fetch"
require_relative "job_reservation"

module Fencelock
  # The {Lease} of the unique job that runs on this thread, with its fencing token. Nil outside of such a job, and if
  # the job holds no lock while it runs.
  def self.job_lease = JobLock.current&.lease

  # The lock of one unique job of Sidekiq or ActiveJob, from its enqueue to its end.
  #
  # A queued job has no process that could renew a lease. So its lease is abandoned, with the job's id as its label,
  # and is extended to the job's TTL after the push. The worker replaces that lease by a renewed one, which expires soon
  # after a crash.
  #
  # The payload can't carry an owner token instead, as Sidekiq retries a failed job with its original payload.
  #
  # The engine replaces a lease without a gap, and only if that lease still holds the lock.
  # @api private
  class JobLock
    STRATEGIES = %i[until_executed until_executing until_and_while_executing until_expired while_executing].freeze
    # The states that a lock's label can show while its job waits in the queue. "uncommitted" is among them, as a worker
    # can fetch a job before {#commit} has changed the label.
    WAITING = %w[queued uncommitted].freeze
    # The default of `lock_ttl` in seconds.
    DEFAULT_TTL = JobReservation::MAX_TTL
    # The TTL of a running job's lease. It is renewed at each third, so it survives an outage of nearly 20 s.
    RUNNING_TTL = 30
    # How many seconds to wait for a lock whose holder is shutting down or has crashed.
    HANDOVER_WAIT = 2 * RUNNING_TTL
    # How many seconds a job waits for the transaction of an equal job to end, before it takes that job's lock.
    COMMIT_WAIT = 2
    # The field of a payload that has the lock's name, once the job is accepted.
    NAME = "fencelock_lock"
    # The field of a payload that has the lock's strategy and TTL, for code that runs without the job's class.
    TERMS = "fencelock_terms"

    class << self
      # Returns the lock that a job's payload names. A payload that is stored in a queue may lack the field {TERMS}. The
      # lock's strategy is then nil, and the lock can only be freed or left as it is.
      def read(client, payload, id)
        strategy, ttl = payload[TERMS]
        JobFetch.current&.find(client, payload[NAME], id) ||
          new(client, payload[NAME], id, strategy: strategy&.to_sym, ttl:)
      end

      def current = Thread.current[:fencelock_job]

      # Returns a `lock_ttl` in seconds. Nil and 0 stand for the default.
      def ttl(given)
        seconds = Float(given.respond_to?(:to_str) ? given : given.to_f, exception: false)
        return seconds.zero? ? DEFAULT_TTL : seconds if seconds&.between?(0, Float::MAX)

        raise Fencelock.invalid("lock_ttl is #{given.inspect}; give a number of seconds")
      end

      # Retries the block every second while it raises one of these errors. A fetched job exists only in this process,
      # and an error would drop it, as its retry can't be stored during an outage. A shutdown ends the wait.
      def retrying(id, *errors)
        attempts = 0
        begin
          yield
        rescue *errors => e
          Fencelock.logger.warn("job #{id} waits for the server: #{e.message}") if (attempts % 60).zero?
          attempts += 1
          sleep 1
          retry
        end
      end
    end

    attr_reader :client, :name, :id, :strategy
    # The {JobReservation} of the last {#enqueue} or {#requeue}, to confirm or withdraw; nil if that acquired no lock.
    attr_reader :reservation
    # Whether a copy of the job may be in a queue. {#run} then leaves the lock to that copy.
    attr_writer :copy_queued

    # `unavailable` is the error class to raise in place of {UnavailableError}. `full_server` is a proc that returns the
    # replaced gem's error for a full server, or only its text.
    def initialize(client, name, id, strategy: :until_executed, ttl: DEFAULT_TTL, unavailable: UnavailableError,
                   full_server: nil)
      @client = client
      @name = name
      @id = id
      @strategy = strategy
      @ttl = ttl
      @unavailable = unavailable
      @full_server = full_server
    end

    def lease = @exclusive || @running

    # Whether the block of the last {#run} has ended without returning.
    def failed? = @failed

    def excludes_other_runs? = %i[while_executing until_and_while_executing].include?(@strategy)

    # Returns the fields for the job's payload.
    def fields = {NAME => @name, TERMS => [@strategy.to_s, @ttl]}

    # Replaces the terms of the payload by those of the job's class, which a deploy may have changed.
    def update(strategy:, ttl:, unavailable:, full_server:)
      finish(again: false) if @strategy && !ends_with_job?(strategy)
      logging_failure { abandon_running } unless ttl == @ttl
      @strategy = strategy
      @ttl = ttl
      @unavailable = unavailable
      @full_server = full_server
    end

    def ends_with_job?(strategy = @strategy) = !%i[until_expired while_executing].include?(strategy)

    # Acquires the lock for a new job that is due in `delay` seconds. Returns false if another job has the lock. Until
    # the reservation is confirmed, the lock lasts `push` seconds.
    #
    # `uncommitted` is true if a rollback may still drop the job; {#commit} or {#cancel} must then follow. `replaces` is
    # the id of a job from which this one may take the lock.
    def enqueue(delay, push = JobReservation::PUSH_TTL, uncommitted: false, replaces: nil)
      return true if @strategy == :while_executing

      JobFetch.current&.give_way_to(self)
      state = uncommitted ? "uncommitted" : queued_state
      translate_outage do
        reserve(delay) { |seconds| queued_lock(seconds, push, state).replacing(replaces).try_acquire } or next false
        @reservation.check_ttl if [@ttl, delay].max > JobReservation::MAX_TTL
        @uncommitted = uncommitted
        @settled = true
      end
    end

    # Calls {#enqueue} again for a job that was refused, unless the job that holds the lock is committed to its queue.
    # It waits up to {COMMIT_WAIT} seconds for the holder's transaction. If that stays open, this job takes the lock
    # over: the holder may be rolled back, and a second job is better than none.
    def enqueue_after_commit_of_holder(delay)
      deadline = Process.clock_gettime(Process::CLOCK_MONOTONIC) + COMMIT_WAIT
      while (holder = holders.first)
        return false unless holder.label.start_with?("uncommitted job ")
        break if Process.clock_gettime(Process::CLOCK_MONOTONIC) >= deadline

        # This polls, as a waiter in the lock's queue would get the lock while the holder replaces its lease.
        sleep 0.05
      end
      enqueue(delay, replaces: holder&.id)
    end

    # Turns the lock of an uncommitted job into that of a queued job, unless a worker or another job has taken it.
    def commit(delay)
      return unless @uncommitted

      @uncommitted = false
      logging_failure { own_holder(%w[uncommitted])&.then { |holder| replace_by_queued(holder, delay) } }
    end

    def holders = translate_outage { @client.inspect_lock(@name).holders }

    # Acquires the lock again for a job that was accepted before: a retry, or a scheduled job that is due. Such a job is
    # never refused, so it is queued without the lock if another job has it, or if the server can't be reached.
    def requeue(delay, push = JobReservation::PUSH_TTL)
      running = JobLock.current
      if running && running != self && [running.name, running.id] == [@name, @id]
        running.requeue(delay, push)
        return @reservation = running.reservation
      end
      return unless ends_with_job?

      @settled = true
      @reservation = nil
      return unless @strategy

      logging_failure do
        abandon_running
        reserve(delay) { |seconds| replace_own { queued_lock(seconds, push) } }
      end
    end

    # Calls {#requeue} for a failed job that its queue will retry, unless its strategy has freed the lock on purpose, or
    # the job has queued itself. Returns whether it did.
    def requeue_for_retry(delay)
      return false if settled? || (@taken_over && @strategy != :until_executed)

      requeue(delay)
      true
    end

    # Replaces the queued job's lease, if it has one, by a renewed lease. That is for a job which now exists only in
    # this process, so that its lock ends soon after a crash.
    def hold(delay = 0)
      return unless @strategy && ends_with_job?

      logging_failure do
        holder = own_holder(WAITING) or next
        @running = running_lock(@name, max_hold: [@ttl + delay, @ttl, 0.05].max).replacing(holder.id).try_acquire
      end
    end

    # Stops renewing the lease of {#hold}. It then expires soon, unless the job is queued or begins to run.
    def stop_holding = logging_failure { abandon_running }

    # Frees the lock of a job that has left the queue without a run. The lock of another job stays.
    def dequeue(states = WAITING) = logging_failure { release_holder(own_holder(Array(states))) }

    # Frees the lock as if the job had never been enqueued, also with :until_expired.
    def cancel
      @settled = false
      release_running
      dequeue([queued_state, "uncommitted", "running"])
    end

    # Runs the block as the job, and returns true. Returns false instead if another job is running under the lock
    # `exclusive` for more than `timeout` seconds. {#finish} must follow.
    #
    # `fetched` is true if a worker has taken the job from a queue; the call then waits through an outage. `foreign` is
    # true if another library has enqueued the job, and may hold its lock. `options` are lock options.
    def run(exclusive, fetched:, timeout: 0, foreign: false, **options)
      outer = JobLock.current
      @settled = @failed = false
      attempt = -> { begin_run(exclusive, timeout, foreign, options) }
      return false unless fetched ? JobLock.retrying(@id, UnavailableError, &attempt) : translate_outage(&attempt)

      Thread.current[:fencelock_job] = self
      failed = true
      yield
      failed = false
      true
    ensure
      @failed = failed
      Thread.current[:fencelock_job] = outer
      release_exclusive
    end

    # Ends the lock after a run. `again` is true if the job returns to the queue, and so keeps its lock.
    def finish(again:)
      return if settled? || !ends_with_job?

      if again
        logging_failure { keep_for_retry } if @running
      else
        release_running
        dequeue unless @taken_over
      end
    end

    private

    # Whether the job was queued since its run began, so that the end of that run must leave the lock.
    def settled? = @settled && !@reservation&.withdrawn?

    # Returns the state in a queued job's label. :until_expired has its own, so that {#dequeue} doesn't free its lock.
    def queued_state = @strategy == :until_expired ? "expiring" : "queued"

    def label(state) = "#{state} job #{@id}"

    # Sets the reservation from the lease that the block returns, if any. The block gets the lock's TTL in seconds.
    def reserve(delay)
      seconds = queued_seconds([delay, 0].max)
      @reservation = yield(seconds)&.then { |lease| JobReservation.new(@client, lease, seconds) }
    end

    # Returns the TTL of a queued job's lock: its TTL plus its delay. Only Redis keeps a lock above 24 h, so a short
    # delay is capped at that. The job still gets its whole TTL: Sidekiq acquires the lock again when the job is due,
    # and activejob-uniqueness counts from the enqueue. :until_expired is never capped, as it is not acquired again.
    def queued_seconds(delay)
      longest = JobReservation::MAX_TTL
      seconds = [@ttl + delay, 0.05].max
      ends_with_job? && @ttl <= longest && delay <= longest / 2 ? [seconds, longest].min : seconds
    end

    def queued_lock(seconds, push, state = queued_state)
      job_lock(@name, ttl: [seconds, push].min, renew: false, label: label(state))
    end

    # Returns the lock's holder if it is this job in one of these states. With `foreign`, another library counts too.
    def own_holder(states = [*WAITING, "running"], foreign: false)
      @client.inspect_lock(@name).holders.find do |holder|
        holder.foreign ? foreign : states.any? { |state| holder.label == label(state) }
      end
    end

    # Acquires the lock that the block returns, replacing this job's lease if there is one. Returns nil if another job
    # has the lock.
    def replace_own(foreign: false)
      replaced = own_holder(foreign:)&.id
      until (lease = yield.replacing(replaced).try_acquire)
        # During a shutdown, two workers can have the same job, so the other one may have just replaced the lease.
        current = own_holder(foreign:)&.id
        return if current.nil? || current == replaced

        replaced = current
      end
      lease
    end

    def release_holder(holder) = holder && @client.token_action(@name, holder.id, :release_holder)

    # Replaces the running job's lease by a queued job's lease, unless it was lost. After a loss, another worker may
    # have finished the job, and nothing would free a new lease.
    def keep_for_retry
      holder = own_holder
      return release_running unless holder&.fence == @running.fence && abandon_running

      replace_by_queued(holder, 0)
    end

    # Replaces `holder`, this job's present lease, by a lease in the queued state, if `holder` still has the lock.
    def replace_by_queued(holder, delay)
      lease = nil
      reserve(delay) do |seconds|
        lease = queued_lock(seconds, JobReservation::PUSH_TTL).replacing(holder.id).try_acquire
      end
      # A replacement always waits. No wait means that the lock was free, so the lease was lost a moment ago.
      lease&.waited&.positive? ? @reservation.confirm : @reservation&.withdraw
    end

    # Returns whether the job may run.
    def begin_run(exclusive, timeout, foreign, options)
      @settled = true if @copy_queued && own_holder
      if excludes_other_runs?
        # This method is retried during an outage, which the lease of an earlier attempt may not have survived.
        release_exclusive
        @exclusive = exclude(exclusive, timeout, options) or return false
      end
      take_over(foreign) if ends_with_job? && !@settled
      true
    end

    def take_over(foreign)
      if @strategy == :until_executed
        release_running unless @running&.held?
        @running ||= replace_own(foreign:) { running_lock(@name) }
      else
        @running ? release_running : release_holder(own_holder(foreign:))
      end
      @taken_over = true
    end

    def exclude(name, timeout, options)
      lock = running_lock(name, **options)
      lease = acquire_within(lock, timeout)
      # A worker that stops returns its job to the queue before it releases the lock. That job is no duplicate.
      lease = acquire_within(lock, HANDOVER_WAIT) if !lease && running_elsewhere?(name)
      # A wait also times out during an outage, so only the response to a try proves that the job is a duplicate.
      lease || lock.try_acquire
    end

    def running_elsewhere?(name) = @client.inspect_lock(name).holders.any? { |holder| holder.label == label("running") }

    def running_lock(name, **options)
      max_hold = [@ttl, 0.05].max
      job_lock(name, ttl: RUNNING_TTL, max_hold:, label: label("running"), **options)
    end

    # Returns a lock for a job. Like the locks of the gems for unique jobs that fencelock replaces, it is granted even
    # on a Redis that may evict it.
    def job_lock(name, **options) = @client.lock(name, group: "jobs", **options).for_drop_in

    def acquire_within(lock, timeout)
      timeout.is_a?(Numeric) && timeout.zero? ? lock.try_acquire : lock.acquire(timeout:)
    rescue AcquireTimeoutError
      nil
    end

    def release_running
      running = @running
      @running = nil
      release(running)
    end

    # Ends the running lease and leaves its lock taken, so that its replacement doesn't count as a loss. Returns whether
    # the job held its lock until now.
    def abandon_running
      running = @running or return false
      @running = nil
      running.abandon_for(JobReservation::PUSH_TTL)
      true
    rescue LockLostError
      false
    end

    def release_exclusive
      release(@exclusive)
      @exclusive = nil
    end

    def release(lease)
      lease&.release
    rescue Error
      # Raising would make a finished job run again. The engine logs a loss, and retries an unconfirmed release.
    end

    def translate_outage
      yield
    rescue UnavailableError => e
      original = @full_server&.call if e.server_full?
      raise FullServer.error(original, e.message, @unavailable) if original.is_a?(Exception)

      raise e.is_a?(@unavailable) ? e : @unavailable, [*original, e.message].join(" ")
    end

    def logging_failure
      yield
    rescue Error => e
      Fencelock.logger.warn("the lock of job #{@id} could not be updated: #{e.message}")
      release_running
    end
  end
  private_constant :JobLock
end
