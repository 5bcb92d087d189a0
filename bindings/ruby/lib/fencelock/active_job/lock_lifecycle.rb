# frozen_string_literal: true

module Fencelock
  module ActiveJobLocks
    # Manages the lock of one unique job through ActiveJob's callbacks, from its enqueue to the end of its run.
    # @api private
    class LockLifecycle
      # The lock's name; nil until the job first uses its lock.
      attr_reader :name

      # `dequeued` is true if the job was read from a queue.
      def initialize(job, name: nil, dequeued: false)
        @job = job
        @name = name
        @dequeued = dequeued
        # A queued job without a lock's name was enqueued by activejob-uniqueness, and may hold that gem's lock.
        @foreign = dequeued && name.nil?
      end

      # Returns whether the job may enter the queue.
      def admit
        delay = @job.scheduled_at ? @job.scheduled_at.to_f - Time.now.to_f : 0
        return true.tap { lock.requeue(delay) } if @dequeued || @job.executions.to_i.positive?

        lock.enqueue(delay) || conflict(:conflict, @name, option(:on_conflict))
      rescue unavailable => e
        handler = option(:on_redis_connection_error)
        raise unless handler.respond_to?(:call)

        handler.call(@job, resource: @name, error: e)
        false
      end

      # Runs the enqueue in the block. Extends the lock to its full TTL if that succeeds, and frees the lock otherwise.
      def enqueuing
        reservation = lock.reservation
        # The inline adapter runs the whole job within the block, so the lock needs its full TTL now.
        reservation&.confirm if @job.class.queue_adapter_name == "inline"
        enqueued = yield
        enqueued = @job.successfully_enqueued? if @job.respond_to?(:successfully_enqueued?)
        free_on_rollback if enqueued
      ensure
        enqueued ? reservation&.confirm : reservation&.withdraw
      end

      def performing(&)
        exclusive = strategy == :until_and_while_executing ? @job.runtime_lock_key : lock.name
        limit = @job.lock_options[:runtime_lock_ttl]&.then { |ttl| {max_hold: JobLock.ttl(ttl)} }
        return if lock.run(exclusive, fetched: @dequeued && !in_caller?, foreign: @foreign, **limit.to_h, &)

        conflict(:runtime_conflict, exclusive, @job.lock_options[:on_runtime_conflict] || option(:on_conflict))
      end

      # Keeps the lock of a failed job only on Sidekiq, which retries it and reports its death. Others may drop it.
      def finish(failed:)
        lock.finish(again: failed && @dequeued && @job.class.queue_adapter_name == "sidekiq") if @name
        @lock = nil
      end

      private

      def strategy = @job.lock_strategy_name

      # Whether the adapter runs jobs in the caller, which should get an error instead of waiting through an outage.
      def in_caller? = %w[inline test].include?(@job.class.queue_adapter_name)

      def option(name) = @job.lock_options[name] || ActiveJobLocks.config.public_send(name)

      def lock
        @lock ||= JobLock.new(ActiveJobLocks.config.client, @name ||= @job.lock_key, @job.job_id,
                              strategy:, ttl: JobLock.ttl(option(:lock_ttl)), unavailable:)
      end

      # Returns the error class for an outage. Code for activejob-uniqueness rescues that of redis-client.
      def unavailable = defined?(::RedisClient::Config) ? ::RedisClient::CannotConnectError : UnavailableError

      # Since Rails 7.2, a job can wait for a commit before it enters the queue. A rollback then drops the job.
      def free_on_rollback
        return unless defined?(::ActiveRecord::Base) && ::ActiveRecord.respond_to?(:all_open_transactions)

        queued = lock
        ::ActiveRecord.all_open_transactions.each { |transaction| transaction.after_rollback { queued.dequeue } }
      end

      def conflict(event, resource, action)
        message = "Not unique#{" runtime" if event == :runtime_conflict} #{@job.class.name} " \
                  "(Job ID: #{@job.job_id}) (Lock key: #{resource})"
        raise JobNotUnique, message if action == :raise

        if action.respond_to?(:call)
          action.call(@job)
        else
          ActiveSupport::Notifications.instrument("#{event}.active_job_uniqueness", job: @job, resource:)
          @job.logger&.info(message)
        end
        false
      end
    end
    private_constant :LockLifecycle
  end
end
