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
