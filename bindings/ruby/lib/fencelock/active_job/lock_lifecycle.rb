# frozen_string_literal: true

require_relative "enqueue"

module Fencelock
  module ActiveJobLocks
    # Manages the lock of one unique job through ActiveJob's callbacks, from its enqueue to the end of its run.
    # @api private
    class LockLifecycle
      # `dequeued` is true if the job was read from a queue.
      def initialize(job, name: nil, dequeued: false)
        @job = job
        @name = name
        @dequeued = dequeued
        # A queued job without a lock's name was enqueued by activejob-uniqueness, and may hold that gem's lock.
        @foreign = dequeued && name.nil?
      end

      # Returns the lock's fields for the serialized job; none until the job first uses its lock.
      def fields = @name ? {JobLock::NAME => @name, JobLock::TERMS => [strategy.to_s, ttl]} : {}

      # Returns whether the job may enter the queue.
      def admit
        @enqueued = true
        return true.tap { lock.requeue(delay) } if @dequeued || @job.executions.to_i.positive?

        lock.enqueue(delay) || conflict(:conflict, @name, option(:on_conflict))
      rescue unavailable => e
        handler = option(:on_redis_connection_error)
        raise unless handler.respond_to?(:call)

        handler.call(@job, resource: @name, error: e)
        false
      end

      # Runs the callbacks of an enqueue in the block.
      def enqueuing(&) = lock.reservation ? (@enqueue = Enqueue.new(@job, lock)).run(&) : yield

      # Runs the call of the queue's adapter in the block.
      def storing(&)
        enqueue = @enqueue
        @enqueue = nil
        enqueue ? enqueue.store(delay, &) : yield
      end

      def performing(&)
        exclusive = strategy == :until_and_while_executing ? @job.runtime_lock_key : lock.name
        limit = @job.lock_options[:runtime_lock_ttl]&.then { |ttl| {max_hold: JobLock.ttl(ttl)} }
        lock.copy_queued = @enqueued
        return if lock.run(exclusive, fetched: @dequeued && !in_caller?, foreign: @foreign, **limit.to_h, &)

        conflict(:runtime_conflict, exclusive, @job.lock_options[:on_runtime_conflict] || option(:on_conflict))
      end

      # Frees the lock after a run. After a failure, the {JobFetch} keeps it if Sidekiq retries the job.
      def finish(failed:)
        lock.finish(again: false) if @name && !JobFetch.decides?(lock, failed:)
        @lock = nil
      end

      private

      def strategy = @job.lock_strategy_name

      def ttl = JobLock.ttl(option(:lock_ttl))

      def delay = @job.scheduled_at ? @job.scheduled_at.to_f - Time.now.to_f : 0

      # Whether the adapter runs jobs in the caller, which should get an error instead of waiting through an outage.
      def in_caller? = %w[inline test].include?(@job.class.queue_adapter_name)

      def option(name) = @job.lock_options[name] || ActiveJobLocks.config.public_send(name)

      def lock
        @lock ||= JobFetch.lock(ActiveJobLocks.config.client, @name ||= @job.lock_key, @job.job_id,
                                @job.provider_job_id,
                                strategy:, ttl:, unavailable:, full_server: method(:full_server_error))
      end

      # Returns the error class for an outage. Code for activejob-uniqueness rescues that of redis-client.
      def unavailable = defined?(::RedisClient::Config) ? ::RedisClient::CannotConnectError : UnavailableError

      # Returns the error that activejob-uniqueness passes on from redlock if the server is full. Without that gem, it
      # returns only the text.
      def full_server_error
        text = "Too many Redis errors prevented lock acquisition:\nRedisClient::OutOfMemoryError: #{FullServer::REPLY}"
        # Naming the client autoloads the file that defines the error.
        if defined?(::Redlock::Client) && ::Redlock::Client && defined?(::Redlock::LockAcquisitionError)
          ::Redlock::LockAcquisitionError.new(text, [::RedisClient::CommandError.parse(FullServer::REPLY)])
        else
          "failed to acquire lock on '#{text}'"
        end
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
