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
  # To replace a lease takes several requests. A short second lock, the guard, keeps other processes out meanwhile.
  # @api private
  class JobLock
    STRATEGIES = %i[until_executed until_executing until_and_while_executing until_expired while_executing].freeze
    # The longest time for which the engine keeps an abandoned lease, in seconds.
    LONGEST = 86_400
    # The TTL of a running job's lease. It is renewed at each third, so it survives an outage of nearly 20 s.
    RUNNING = 30
    # The longest wait for a lock of a process that is ending or has crashed.
    PATIENCE = 2 * RUNNING
    # The errors of an outage. A guard may be lost in it, or stay taken for a while.
    OUTAGE = [UnavailableError, LockLostError, AcquireTimeoutError].freeze
    # The server remembers each lock's name for days, so jobs share this many guards.
    GUARDS = 256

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
      asking { guarded { !reserve(delay, push).nil? } }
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
        guarded do |guard|
          release_running || evict(guard, "queued", "running")
          reserve(delay, push)
        end
      end
    end

    # Frees the lock of a job that has left the queue without a run. The lock of another job stays.
    def dequeue = logging_failure { guarded { |guard| evict(guard, queued_state) } }

    # Runs the block as the job, and returns true. Returns false instead if another job is running under the lock
    # `exclusive` for more than `timeout` seconds. {#finish} must follow.
    #
    # `fetched` says that a worker has taken the job from a queue: it then waits through an outage. `foreign` says that
    # another library has enqueued the job, and may hold its lock. `options` are lock options.
    def run(exclusive, fetched:, timeout: 0, foreign: false, **options)
      outer = JobLock.current
      @settled = false
      attempt = -> { begin_run(exclusive, timeout, foreign, options) }
      return false unless fetched ? JobLock.outlasting(@id, *OUTAGE, &attempt) : asking(&attempt)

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

      # After a loss, another worker may have finished this job already. No run would then free a new lease.
      logging_failure { guarded { reserve(0, JobReservation::PUSH)&.confirm if release_running } }
    end

    private

    def ends_with_job? = !%i[until_expired while_executing].include?(@strategy)

    # A lock that only expires has another label, so the job's death doesn't free it.
    def queued_state = @strategy == :until_expired ? "expiring" : "queued"

    def label(state) = "#{state} job #{@id}"

    def guarded
      guard = @client.lock("fencelock:job-guard:#{Zlib.crc32(@name) % GUARDS}", group: "job guards")
      # The try fails at once without a server. A wait would last through the outage.
      lease = guard.try_acquire || guard.acquire(timeout: PATIENCE)
      yield lease
    ensure
      lease&.give_back
    end

    def reserve(delay, push)
      seconds = (@ttl + [delay, 0].max).clamp(0.05, LONGEST)
      lock = @client.lock(@name, ttl: [seconds, push].min, renew: false, label: label(queued_state), group: "jobs")
      @reservation = lock.try_acquire&.then { |lease| JobReservation.new(@client, lease, seconds) }
    end

    # Frees the lock if this job has it in one of these states.
    def evict(guard, *states, foreign: false)
      holder = @client.inspect_lock(@name).holders.first or return
      return unless holder.foreign ? foreign : states.any? { |state| holder.label == label(state) }

      guard.check
      @client.force_release(@name)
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
      guarded do |guard|
        evict(guard, "queued", "running", foreign:)
        @running = running_lock(@name).try_acquire if @strategy == :until_executed
        @taken_over = true
      end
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

    # Returns whether the job held its lock until now.
    def release_running
      running = @running
      @running = nil
      release(running)
    end

    def release_exclusive
      release(@exclusive)
      @exclusive = nil
    end

    def release(lease)
      lease&.release
      !lease.nil?
    rescue Error
      # An error would have a finished job run again. The engine logs a loss, and repeats a release without an answer.
      false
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
