# frozen_string_literal: true

require "zlib"
require_relative "../fencelock"
require_relative "job_reservation"

module Fencelock
  # The {Lease} of the unique job that runs on this thread, with its fencing token. Nil outside of such a job, and if
  # the job holds no lock while it runs.
  def self.job_lease = JobLock.current&.lease

  # The lock of one unique job of Sidekiq or ActiveJob, from its enqueue to its end.
  #
  # A job in the queue has no process that could renew a lease. So its lease is abandoned, with the job's id as its
  # label, and gets the job's TTL after the push. The worker replaces that lease by a renewed one, which ends soon
  # after a crash.
  #
  # An owner token can't travel in the job instead, as Sidekiq repeats a failed job with its first payload.
  #
  # The engine replaces a lease without a gap, and only if that lease still holds the lock.
  # @api private
  class JobLock
    STRATEGIES = %i[until_executed until_executing until_and_while_executing until_expired while_executing].freeze
    # The longest time for which the engine keeps an abandoned lease, in seconds.
    LONGEST = 86_400
    # The TTL of a running job's lease. It is renewed at each third, so it survives an outage of nearly 20 s.
    RUNNING = 30
    # The longest wait for a lock of a process that is ending or has crashed.
    PATIENCE = 2 * RUNNING

    class << self
      def current = Thread.current[:fencelock_job]

      # Returns a `lock_ttl` in seconds. Nil and 0 stand for the longest.
      def ttl(given)
        seconds = Float(given.respond_to?(:to_str) ? given : given.to_f, exception: false)
        return seconds.zero? ? LONGEST : seconds if seconds&.between?(0, LONGEST)

        raise Fencelock.invalid("lock_ttl is #{given.inspect}; give a number of seconds, at most #{LONGEST} (24 h)")
      end

      # Repeats the block while it raises one of these errors. A job that has left its queue exists only in this
      # process, and an error would drop it: its retry can't be stored during an outage. A shutdown ends the wait.
      def outlasting(id, *errors)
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

    attr_reader :name, :id
    # The {JobReservation} of the last {#enqueue} or {#requeue}, which the caller settles; nil if it took no lock.
    attr_reader :reservation

    # `unavailable` is the class of the error that stands for {UnavailableError}.
    def initialize(client, name, id, strategy: :until_executed, ttl: LONGEST, unavailable: UnavailableError)
      @client = client
      @name = name
      @id = id
      @strategy = strategy
      @ttl = ttl
      @unavailable = unavailable
    end

    def lease = @exclusive || @running

    # Takes the lock for a new job that is due in `delay` seconds. Returns false if another job has the lock.
    # The push may take `push` seconds.
    def enqueue(delay, push = JobReservation::PUSH)
      return true if @strategy == :while_executing

      if delay >= LONGEST
        raise Fencelock.invalid("the unique job #{@name} is due in more than 24 h, and no lock lasts so long; " \
                                "schedule a plain job that enqueues it")
      end
      asking { !reserve(delay) { |seconds| outside_old_take_over { queued_lock(seconds, push).try_acquire } }.nil? }
    end

    # Takes the lock anew for a job that was accepted before: a retry, or a scheduled job that is due. Such a job is
    # never refused, so it goes without the lock if another job has it, or if the server can't be reached.
    def requeue(delay, push = JobReservation::PUSH)
      running = JobLock.current
      if running && running != self && [running.name, running.id] == [@name, @id]
        running.requeue(delay, push)
        return @reservation = running.reservation
      end
      return unless ends_with_job?

      @settled = true
      @reservation = nil
      logging_failure do
        abandon_running
        reserve(delay) { |seconds| replace_own { queued_lock(seconds, push) } }
      end
    end

    # Frees the lock of a job that has left the queue without a run. The lock of another job stays.
    def dequeue = logging_failure { release_holder(own_holder([queued_state])) }

    # Runs the block as the job, and returns true. Returns false instead if another job is running under the lock
    # `exclusive` for more than `timeout` seconds. {#finish} must follow.
    #
    # `fetched` says that a worker has taken the job from a queue: it then waits through an outage. `foreign` says that
    # another library has enqueued the job, and may hold its lock. `options` are lock options.
    def run(exclusive, fetched:, timeout: 0, foreign: false, **options)
      outer = JobLock.current
      @settled = false
      attempt = -> { begin_run(exclusive, timeout, foreign, options) }
      return false unless fetched ? JobLock.outlasting(@id, UnavailableError, &attempt) : asking(&attempt)

      Thread.current[:fencelock_job] = self
      yield
      true
    ensure
      Thread.current[:fencelock_job] = outer
      release_exclusive
    end

    # Ends the job's turn. `again` says that the job returns to the queue, and so keeps the lock that it has.
    def finish(again:)
      return if @settled || !ends_with_job?
      return again || dequeue unless @taken_over
      return release_running unless again && @running

      logging_failure { keep_for_retry }
    end

    private

    def ends_with_job? = !%i[until_expired while_executing].include?(@strategy)

    # A lock that only expires has another label, so the job's death doesn't free it.
    def queued_state = @strategy == :until_expired ? "expiring" : "queued"

    def label(state) = "#{state} job #{@id}"

    # Workers of earlier releases free a job's lock before they take it again, and a duplicate could get in between.
    # They hold one of 256 other locks meanwhile. Processes of this release share that lock, so only those workers
    # make them wait.
    def outside_old_take_over
      guard = @client.lock("fencelock:job-guard:#{Zlib.crc32(@name) % 256}", shared: true, group: "job guards")
      # The try fails at once without a server. A wait would last through the outage.
      lease = guard.try_acquire || guard.acquire(timeout: PATIENCE)
      yield
    ensure
      lease&.give_back
    end

    # Makes the job's reservation of the lease that the block returns. The block gets the lock's time in seconds.
    def reserve(delay)
      seconds = (@ttl + [delay, 0].max).clamp(0.05, LONGEST)
      @reservation = yield(seconds)&.then { |lease| JobReservation.new(@client, lease, seconds) }
    end

    def queued_lock(seconds, push)
      @client.lock(@name, ttl: [seconds, push].min, renew: false, label: label(queued_state), group: "jobs")
    end

    # Returns the lock's holder if it is this job in one of these states. With `foreign`, another library counts too.
    def own_holder(states = %w[queued running], foreign: false)
      @client.inspect_lock(@name).holders.find do |holder|
        holder.foreign ? foreign : states.any? { |state| holder.label == label(state) }
      end
    end

    # Acquires the lock that the block describes, in place of this job's lease if there is one. Returns nil if another
    # job has the lock.
    def replace_own(foreign: false)
      replaced = own_holder(foreign:)&.id
      until (lease = yield.replacing(replaced).try_acquire)
        # A worker that stops and the next one have the same job at once, and the other may have replaced the lease.
        current = own_holder(foreign:)&.id
        return if current.nil? || current == replaced

        replaced = current
      end
      lease
    end

    def release_holder(holder) = holder && @client.release_holder(@name, holder.id)

    # Replaces the running lease by that of a queued job. After a loss, another worker may have finished this job
    # already. No run would then free a new lease.
    def keep_for_retry
      holder = own_holder
      return release_running unless holder&.fence == @running.fence && abandon_running

      lease = nil
      reserve(0) { |seconds| lease = queued_lock(seconds, JobReservation::PUSH).replacing(holder.id).try_acquire }
      # Without a wait, the lock was free: the lease was lost just now.
      lease&.waited&.positive? ? @reservation.confirm : @reservation&.withdraw
    end

    # Returns whether the job may run.
    def begin_run(exclusive, timeout, foreign, options)
      if %i[while_executing until_and_while_executing].include?(@strategy)
        # The lease of an earlier attempt may not have survived the outage.
        release_exclusive
        @exclusive = exclude(exclusive, timeout, options) or return false
      end
      take_over(foreign) if ends_with_job?
      true
    end

    def take_over(foreign)
      if @strategy == :until_executed
        @running = replace_own(foreign:) { running_lock(@name) }
      else
        release_holder(own_holder(foreign:))
      end
      @taken_over = true
    end

    def exclude(name, timeout, options)
      lock = running_lock(name, **options)
      lease = acquire_within(lock, timeout)
      # A worker that stops returns its job to the queue before it releases the lock. That job is no duplicate.
      lease = acquire_within(lock, PATIENCE) if !lease && running_elsewhere?(name)
      # A wait also runs out during an outage. Only the answer to a try shows that the job is a duplicate.
      lease || lock.try_acquire
    end

    def running_elsewhere?(name) = @client.inspect_lock(name).holders.any? { |holder| holder.label == label("running") }

    def running_lock(name, **options)
      @client.lock(name, ttl: RUNNING, max_hold: [@ttl, 0.05].max, label: label("running"), group: "jobs", **options)
    end

    def acquire_within(lock, timeout)
      lock.acquire(timeout:)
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
      running.abandon_for(JobReservation::PUSH)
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
      # An error would have a finished job run again. The engine logs a loss, and repeats a release without an answer.
    end

    def asking
      yield
    rescue UnavailableError => e
      raise if e.is_a?(@unavailable)

      raise @unavailable, e.message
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
