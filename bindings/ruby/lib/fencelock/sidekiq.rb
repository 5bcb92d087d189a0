# frozen_string_literal: true

require "sidekiq"
require_relative "job_lock"
require_relative "sidekiq/fetches"
require_relative "sidekiq/removals"
require_relative "sidekiq/search"
require_relative "sidekiq/job"
require_relative "sidekiq/pushes"
require_relative "sidekiq/middleware"

module Fencelock
  # Unique jobs for Sidekiq 6.4 and later, with the options of sidekiq-unique-jobs.
  #
  #   sidekiq_options lock: :until_executed, lock_ttl: 3600, on_conflict: :log
  #
  # - `lock`: `:until_executed`, `:until_executing`, `:while_executing`, `:until_and_while_executing` or
  #   `:until_expired`.
  # - `lock_ttl`: the longest time in seconds that a job has its lock in the queue, and again while it runs. A
  #   scheduled job's delay is added. Default 24 h. More needs Redis.
  # - `lock_timeout`: how many seconds a duplicate waits for the lock. Nil sets no limit. Default 0.
  # - `on_conflict`: `:log`, `:raise`, `:reject`, `:replace` or `:reschedule`, or a hash of them for `client` and
  #   `server`. By default, a duplicate is dropped silently.
  # - `lock_args_method`: a proc, or the name of a class method, that chooses the arguments which make jobs equal.
  # - `lock_limit`: how many equal jobs may run at a time under `:while_executing`. Default 1.
  # - `lock_prefix`, `unique_across_queues`, `unique_across_workers`: they change the lock's name.
  #
  # It differs from sidekiq-unique-jobs in these ways:
  #
  # - With `:until_executing` or `:until_and_while_executing`, a failed job holds no lock while it waits for its retry.
  # - `on_conflict: :replace` can't replace a job that a worker has just taken from the queue. In that case, the new job
  #   is dropped, as in the old gem.
  # - If Sidekiq's settings have `verify_mode: VERIFY_NONE`, as Heroku advises, set {SidekiqLocks.client} to
  #   `Fencelock.connect(Sidekiq, danger_accept_invalid_certs: true)`, to skip certificate verification. Otherwise
  #   fencelock refuses that setting, so pushing a unique job raises an error.
  # - If Redis is full, a push raises the same error as with the old gem. You can also rescue it as the Redis client's
  #   `CannotConnectError`, like any other outage.
  # - `lock_limit` works only with `:while_executing`. In Sidekiq's test modes, jobs take no locks.
  # - The settings of the old gem's reaper have no effect.
  #
  # Jobs of one class are duplicates if their arguments serialise to the same JSON. With `sidekiq_options`, their queues
  # must match too, unless you set `unique_across_queues`. When fencelock compares the arguments of Sidekiq jobs, it
  # ignores the order of a hash's keys. fencelock rejects a Sidekiq job if an argument's JSON contains a memory address,
  # such as `#<User:0x…>`. For ActiveJob jobs, hashes with a different key order count as different arguments, just as
  # in the activejob-uniqueness gem. If the order of a hash's keys varies, sort the hash in the job's
  # `lock_key_arguments` method.
  #
  # The rest also holds for {ActiveJobLocks}. The end of an `:until_executed` lock depends on what its job does:
  #
  # - If it waits for a retry, or returns to Sidekiq's queue at a shutdown or through middleware, the lock stays.
  # - If it succeeds, dies, is discarded or is deleted through Sidekiq, the lock is freed. So it is if middleware skips
  #   the job or rescues its error.
  # - If middleware (before the run or after an error), a death handler or a `unique` job's `rescue_from` enqueues an
  #   identical job, the lock passes to that job.
  # - If it enqueues an identical job from `perform`, or with `sidekiq_options` from `rescue_from`, the new job is a
  #   duplicate. To let a job requeue itself, use `:until_and_while_executing`, or ActiveJob's `retry_job`.
  #
  # The countdown of `lock_ttl` restarts for a retry, but never restarts with `:until_expired`. The original job never
  # releases a lock that belongs to a duplicate. At shutdown, Sidekiq can put a running job back in the queue. With
  # `:until_executing` or `:until_and_while_executing`, the requeued job tries to take its lock again. If an identical
  # job has taken that lock in the meantime, the interrupted job returns to the queue without a lock.
  #
  # Retry, requeue and delete jobs through the APIs of Sidekiq and ActiveJob, so that fencelock learns of it:
  #
  # - Queue backends other than Sidekiq don't tell fencelock when they retry or delete a job. With these backends,
  #   fencelock frees a job's lock when an unhandled error or a shutdown ends the job. `unlock!` needs the job's
  #   arguments; for a job without any, use `fencelock release`.
  # - Raw Redis commands bypass Sidekiq's API. If you delete a job with a raw command, the job's lock stays taken. If
  #   middleware requeues a job with a raw command, the requeued job has no lock.
  # - With `Sidekiq::Testing.fake!`, delete the queued jobs by calling `Sidekiq::Job.clear_all`, or `clear` on your
  #   Sidekiq job's class. Don't use `jobs.clear`, because it leaves the locks of `unique` jobs taken.
  # - To move a Sidekiq job to another queue, first delete the job, and then push a copy to the new queue. Both jobs
  #   have the same job id, so they would share one lock. If you pushed the copy first, deleting the original job would
  #   free that lock.
  #
  # Stores other than Redis refuse a job whose `lock_ttl` or delay is above 24 h. If `lock_ttl` and the delay add up to
  # more than 24 h, the lock expires after 24 h, sometimes without a warning. However, Redis keeps the lock for the full
  # time in three cases: `lock_ttl` is above 24 h, the delay is above 12 h, or the strategy is `:until_expired`. When a
  # scheduled Sidekiq job becomes due, fencelock restarts the `lock_ttl` countdown, except with `:until_expired`.
  #
  # If something fails:
  #
  # - A process ends while it has jobs queued in ActiveJob's `async` adapter: the jobs' locks end within 30 s.
  # - The store is down when a job is about to start: the worker waits until the store is back. A worker that is stopped
  #   while waiting requeues the job, if the queue is reachable. With ActiveJob's `inline` and `test` adapters, the
  #   caller gets an error instead of waiting.
  # - Enqueuing fails: the lock stays taken for 10 s at most. For a bulk push, the lock lasts 0.1 s longer per job, up
  #   to 10 minutes. If enqueuing succeeds after the lock has expired, the job is queued without a lock.
  # - A worker dies right after it has fetched a job, or the store is down when you delete a job: the lock stays for its
  #   `lock_ttl`. `fencelock release` frees the lock.
  #
  # In a Sidekiq job, `every` waits for an interrupted run of that same job, as after a deploy.
  module SidekiqLocks
    # The base of the errors that programs of sidekiq-unique-jobs rescue.
    class UniqueJobsError < RuntimeError; end
    # Raised for a duplicate job with `on_conflict: :raise`.
    class Conflict < UniqueJobsError; end

    # Defaults for the options of all jobs. `enabled = false` turns the locks off.
    class Config
      attr_accessor :enabled, :lock_ttl, :lock_timeout, :lock_prefix, :on_conflict
      # These settings of sidekiq-unique-jobs have no effect, as there is no reaper and no script to tune.
      attr_accessor :logger, :logger_enabled, :debug_lua, :max_history, :lock_info, :raise_on_config_error,
                    :digest_algorithm, :reaper, :reaper_count, :reaper_interval, :reaper_timeout,
                    :reaper_resurrector_enabled, :reaper_resurrector_interval

      def initialize
        @enabled = true
        @lock_timeout = 0
        @lock_prefix = "uniquejobs"
      end
    end

    @config = Config.new
    @clients = ObjectSpace::WeakMap.new

    class << self
      # The {Config}.
      attr_reader :config

      # Yields the {Config}.
      def configure = yield(config)

      # Sets the server of the locks: a {Client}, or a target of {Fencelock.connect}. Default, and nil: Sidekiq's Redis.
      def client=(target)
        @client = target && JobClient.for(target)
      end

      # @api private
      def client_for(pool) = @client || (@clients[pool] ||= JobClient.for(pool))

      # Sidekiq's test modes have no Redis, and run no server middleware that would free a lock.
      # @api private
      def enabled? = config.enabled && !(defined?(::Sidekiq::Testing) && ::Sidekiq::Testing.enabled?)

      # Adds the middleware, unless it is already there. Requiring this file calls this method.
      # @api private
      def install(sidekiq)
        sidekiq.client_middleware { |chain| chain.add(Middleware::Client) }
        sidekiq.server_middleware { |chain| chain.add(Middleware::Server) }
      end
    end

    # An initializer for sidekiq-unique-jobs calls this module.
    module Server
      # Does nothing, as the locks need no thread of their own.
      def self.configure(_sidekiq) = nil
    end

    install(SidekiqPayloads.sidekiq)
    SidekiqPayloads.add_reader do |item, pool|
      JobLock.read(client_for(pool), item, Job.id(item)) if item[JobLock::NAME]
    end
  end
end

if defined?(SidekiqUniqueJobs) || Gem.loaded_specs.key?("sidekiq-unique-jobs")
  raise LoadError, "fencelock/sidekiq replaces sidekiq-unique-jobs; remove that gem from the Gemfile"
end

# The alias that keeps code for sidekiq-unique-jobs working.
SidekiqUniqueJobs = Fencelock::SidekiqLocks
