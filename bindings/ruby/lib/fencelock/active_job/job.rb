# frozen_string_literal: true

require_relative "lock_lifecycle"

module Fencelock
  module ActiveJobLocks
    # The methods that are added to every job.
    module Job
      # The field of a serialized job that has its lock's name.
      # @api private
      NAME = JobLock::NAME

      # The methods that are added to every job class.
      module ClassMethods
        OPTIONS = %i[lock_ttl runtime_lock_ttl on_conflict on_runtime_conflict on_redis_connection_error].freeze
        private_constant :OPTIONS

        # Makes the jobs of this class unique. `strategy` is `:until_executed`, `:until_executing`, `:while_executing`,
        # `:until_and_while_executing` or `:until_expired`.
        #
        # - `lock_ttl`, `runtime_lock_ttl`: the longest time in seconds that a job has its lock in the queue, and while
        #   it runs. A scheduled job's delay is added. Default 24 h. More needs Redis.
        # - `on_conflict`, `on_runtime_conflict`: `:raise` (default), `:log`, or a proc that gets the duplicate.
        # - `on_redis_connection_error`: `:raise` (default), or a proc that gets the job, `resource:` and `error:`.
        def unique(strategy, options = {})
          options.assert_valid_keys(*OPTIONS)
          options.values_at(:on_conflict, :on_runtime_conflict).each { ActiveJobLocks.check_action(_1, :log, :raise) }
          ActiveJobLocks.check_action(options[:on_redis_connection_error], :raise)
          options.values_at(:lock_ttl, :runtime_lock_ttl).each { JobLock.ttl(_1) }
          unless JobLock::STRATEGIES.include?(strategy.to_s.to_sym)
            raise StrategyNotFound, "Strategy '#{strategy}' is not found; give one of #{JobLock::STRATEGIES.join(", ")}"
          end

          self.lock_strategy_name = strategy.to_sym
          self.lock_options = options
        end

        # Frees the locks of the job with these arguments.
        def unlock!(*arguments) = ActiveJobLocks.unlock!(job_class_name: name, arguments:)

        # Ends the lock of a job from a queue, even if its class is gone or no longer unique.
        # @api private
        def execute(data)
          return super if !data[NAME] || JobFetch.current&.of?(data["provider_job_id"])

          Enqueue.in_memory.delete(data["job_id"])&.stop_holding
          JobFetch.new([ActiveJobLocks.lock_of(data)].compact).run { super }
        end
      end

      # @api private
      def self.install(base)
        base.extend(ClassMethods)
        base.prepend(self)
        base.class_attribute(:lock_strategy_name, :lock_options, instance_writer: false)
        base.before_enqueue { throw :abort if unique_job? && !lock_lifecycle.admit }
        base.around_enqueue { |_, enqueue| unique_job? ? lock_lifecycle.enqueuing(&enqueue) : enqueue.call }
        base.around_perform { |_, perform| unique_job? ? lock_lifecycle.performing(&perform) : perform.call }
      end

      # The arguments that make two jobs equal. Override it to leave some out.
      def lock_key_arguments = arguments

      # The name of the job's lock. Override it for a name of your own.
      def lock_key = ActiveJobLocks.lock_key(self.class.name, lock_key_arguments)

      # The name of the second lock of `:until_and_while_executing`.
      def runtime_lock_key = "#{ActiveJobLocks.lock_key(self.class.name, lock_key_arguments)}:runtime"

      # @api private
      def enqueue(...) = unique_job? ? lock_lifecycle.submitting { super } : super

      # @api private
      def serialize = @lock_lifecycle ? super.merge(@lock_lifecycle.fields) : super

      # @api private
      def storing_with_lock(&) = @lock_lifecycle ? @lock_lifecycle.storing(&) : yield

      # @api private
      def deserialize(data)
        super.tap { @lock_lifecycle = LockLifecycle.new(self, name: data[NAME], dequeued: true) if unique_job? }
      end

      # Ends the lock here, not in a callback, so that it lasts through `retry_on` and `discard_on`.
      # @api private
      def perform_now
        failed = true
        super.tap { failed = false }
      ensure
        @lock_lifecycle&.finish(failed:)
      end

      private

      def unique_job? = lock_strategy_name && ActiveJobLocks.enabled?

      def lock_lifecycle = @lock_lifecycle ||= LockLifecycle.new(self)
    end
  end
end
