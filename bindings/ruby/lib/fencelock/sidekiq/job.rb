# frozen_string_literal: true

require "digest/sha2"
require "json"
require_relative "arguments"

module Fencelock
  module SidekiqLocks
    # Reads the options of a unique job from its payload, its class and the defaults, in this order.
    # @api private
    class Job
      NAME = JobLock::NAME
      ALIASES = {
        while_enqueued: :until_executing, until_completed: :until_executed, until_performed: :until_executed,
        until_processed: :until_executed, until_successfully_completed: :until_executed,
        around_perform: :while_executing, while_busy: :while_executing, while_working: :while_executing,
        while_executing_reject: :while_executing
      }.freeze
      ACTIONS = {client: %i[log raise reject replace reschedule], server: %i[log raise reject reschedule]}.freeze

      # Returns nil for a job without a lock.
      def self.of(item, job_class) = SidekiqLocks.enabled? ? new(item, job_class).then { _1 if _1.unique? } : nil

      # Returns the job's id. It prefers ActiveJob's, as `retry_on` creates a new Sidekiq job with a new jid.
      def self.id(item) = SidekiqPayloads.active_job(item)&.fetch("job_id") || item["jid"]

      attr_reader :item

      def initialize(item, job_class)
        @item = item
        @active_job = SidekiqPayloads.active_job(item)
        @wrapped = item["wrapped"] || @active_job&.[]("job_class")
        @class = find_class(@wrapped || job_class)
        @options = @class.respond_to?(:get_sidekiq_options) ? @class.get_sidekiq_options : default_options
      end

      def unique? = !kind.nil?

      # Whether the job was enqueued before. sidekiq-unique-jobs left a digest in the jobs that it accepted.
      def accepted?
        return true if @active_job && JobFetch.current&.locks&.any? { |lock| lock.id == Job.id(@item) }

        [NAME, "lock_digest", "retry_count"].any? { @item.key?(_1) } || @active_job&.fetch("executions", 0)&.positive?
      end

      # Raises {InvalidArgumentError} for an option that can't be used.
      def check
        ACTIONS.each_key { |side| on_conflict(side) }
        refuse("lock_limit needs lock: :while_executing") if slots && strategy != :while_executing
      end

      def lock(pool)
        # Sidekiq 7 went from redis-rb to redis-client.
        library = ::Sidekiq::VERSION.to_i >= 7 ? ::RedisClient : ::Redis
        full_server = method(:full_server_error)
        JobFetch.lock(SidekiqLocks.client_for(pool), name, Job.id(@item), @item["jid"],
                      strategy:, ttl:, unavailable: library::CannotConnectError, full_server:)
      end

      # Returns the error that sidekiq-unique-jobs passes on from Sidekiq's Redis client if the server is full.
      def full_server_error
        reply = FullServer::REPLY
        ::Sidekiq::VERSION.to_i >= 7 ? ::RedisClient::CommandError.parse(reply) : ::Redis::CommandError.new(reply)
      end

      # Returns the base error class of Sidekiq's Redis client. A restarting server also sends error replies.
      def redis_error = ::Sidekiq::VERSION.to_i >= 7 ? ::RedisClient::Error : ::Redis::BaseError

      def strategy
        strategy = ALIASES.fetch(kind, kind)
        return strategy if JobLock::STRATEGIES.include?(strategy)

        refuse("lock is #{kind.inspect}; give one of #{JobLock::STRATEGIES.join(", ")}")
      end

      def name = @name ||= @item[NAME] || "#{option("lock_prefix") { config.lock_prefix }}:#{class_part}#{digest}"

      def ttl
        given = option("lock_ttl", "lock_expiration") { config.lock_ttl }
        @ttl ||= JobLock.ttl(given.is_a?(Proc) || given.is_a?(Symbol) ? call(given) : given)
      end

      def timeout = option("lock_timeout") { config.lock_timeout }&.to_f

      def slots = option("lock_limit")&.to_i&.then { |limit| limit if limit > 1 }

      def delay = @item["at"] ? @item["at"] - Time.now.to_f : 0

      def reschedule_in = (option("schedule_in") || 5).to_f

      # Returns the action for a conflict on this side, :client or :server; nil to drop the job silently.
      def on_conflict(side)
        return :reject if side == :server && kind == :while_executing_reject

        given = option("on_#{side}_conflict", "on_conflict") { config.on_conflict }
        action = (given.is_a?(Hash) ? given.transform_keys(&:to_sym)[side] : given)&.to_s&.to_sym
        return action if action.nil? || ACTIONS[side].include?(action) || !conflicts_on?(side)

        refuse("on_conflict is #{action.inspect} for the #{side}; give one of #{ACTIONS[side].join(", ")}")
      end

      def to_s = "#{class_name} (#{name})"

      private

      def config = SidekiqLocks.config

      # Sidekiq 6.4.2 has renamed this method.
      def default_options
        ::Sidekiq.respond_to?(:default_job_options) ? ::Sidekiq.default_job_options : ::Sidekiq.default_worker_options
      end

      # `lock: false` in a subclass turns the lock off.
      def kind = (option("lock", "unique") || nil)&.to_s&.to_sym

      def conflicts_on?(side)
        strategy == :until_and_while_executing || side == (strategy == :while_executing ? :server : :client)
      end

      def option(*names)
        [@item, @options].product(names) { |options, name| return options[name] if options.key?(name) }
        yield if block_given?
      end

      def find_class(job_class)
        job_class.is_a?(String) ? Object.const_get(job_class) : job_class
      rescue NameError
        # Another application runs this job.
        nil
      end

      def class_name = (@wrapped || @item["class"]).to_s

      def class_part = option("unique_across_workers") ? "" : "#{class_name}:"

      # Returns the arguments as the worker gets them: the JSON round trip turns symbols into strings, for example.
      def arguments = JSON.parse(JSON.generate(given_arguments))

      def given_arguments = @active_job ? @active_job["arguments"] : @item["args"]

      def digest
        queue = @item["queue"] unless option("unique_across_queues")
        Digest::SHA256.hexdigest(JSON.generate([queue, @item["apartment"], lock_arguments]))[0, 32]
      end

      # Returns the arguments that make jobs equal.
      def lock_arguments
        # A proc doesn't survive in the payload, so the class's option comes first.
        chooser = [@options, @item].flat_map { _1.values_at("lock_args_method", "unique_args_method") }.find(&:itself)
        chooser ||= %i[lock_args unique_args].find { |method| @class.respond_to?(method) }
        return Arguments.normalize(call(chooser)) if chooser

        # The first pass sees the objects that JSON turns into text, and the second the hashes that `to_json` makes.
        Arguments.normalize(JSON.parse(JSON.generate(Arguments.normalize(given_arguments))))
      end

      def call(method)
        return method.call(arguments) if method.respond_to?(:call)
        return @class.send(method, arguments) if @class.respond_to?(method.to_s, true)

        refuse("the class has no method #{method}; define it, with the list of arguments as its parameter")
      end

      def refuse(reason) = raise(Fencelock.invalid("#{class_name}: #{reason}"))
    end
    private_constant :Job
  end
end
