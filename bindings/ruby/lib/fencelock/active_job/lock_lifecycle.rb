# frozen_string_literal: true

require_relative "enqueue"
require_relative "redelivery"

module Fencelock
  module ActiveJobLocks
    # Manages the lock of one unique job through ActiveJob's callbacks, from its enqueue to the end of its run.
    #
    # A job that waits for a commit takes its lock only when it reaches its queue. Taking the lock earlier could lose
    # work in two ways. The job could refuse a duplicate, and then be rolled back itself. Or it could be refused for an
    # equal job that finishes without seeing the transaction's rows.
    # @api private
    class LockLifecycle
      # The jobs of this thread that `Sidekiq.transactional_push!` holds back, by their id.
      def self.awaiting_push = Thread.current[:fencelock_awaiting_push] ||= {}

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

      # Wraps ActiveJob's `enqueue`, which is the block. It first notes whether Rails or Sidekiq will hold the job back
      # until the open transaction commits. Such a deferred job takes its lock only after that commit.
      def submitting
        @watch = nil
        @deferred = strategy != :while_executing && Queues.defers?(@job) && Enqueue.watch(@job.queue_adapter)
        yield.tap { |accepted| watch_deferral if accepted && @deferred }
      end

      # Acquires the job's lock, unless the job is deferred until a commit, and handles a conflict or an outage. Returns
      # whether the job may go on to its queue.
      def admit
        @enqueued = true
        return true if @deferred ? !raises_before_commit? : acquire

        try_again_after_commit
        !@second_try && conflict(:conflict, @name, option(:on_conflict))
      rescue unavailable => e
        @second_try ? admit_in_outage(e) : handle_outage(e)
      end

      # Runs the callbacks of an enqueue in the block.
      def enqueuing(&)
        return yield if @deferred || !lock.reservation

        enqueue = @enqueue = Enqueue.new(@job, lock, delay)
        enqueue.run(&)
      ensure
        @enqueue = nil
        @deferred = true if enqueue&.put_off?
      end

      # Runs the call of the queue's adapter in the block.
      def storing(&)
        enqueue = @enqueue
        @enqueue = nil
        return enqueue.store(&) if enqueue
        return yield unless @deferred
        return storing_after_commit(&) unless Queues.sidekiq_defers?(@job) && Queues.in_transaction?

        LockLifecycle.awaiting_push[lock.id] = self
        yield
      end

      # Runs the block, which stores a job that has waited for a commit, unless the job is a duplicate by now.
      def storing_after_commit(&)
        return unless admit_after_commit

        lock.reservation ? Enqueue.new(@job, lock, delay).store(&) : yield
      end

      def performing(&perform)
        exclusive = strategy == :until_and_while_executing ? @job.runtime_lock_key : lock.name
        limit = @job.lock_options[:runtime_lock_ttl]&.then { |ttl| {max_hold: JobLock.ttl(ttl)} }
        lock.copy_queued = @enqueued
        fetched = @dequeued && !in_caller?
        return if lock.run(exclusive, fetched:, foreign: @foreign, **limit.to_h) do
          fetched && redelivers? ? perform_once(&perform) : perform.call
        end

        conflict(:runtime_conflict, exclusive, @job.lock_options[:on_runtime_conflict] || option(:on_conflict))
      end

      # Frees the lock after a run. After a failure, the {JobFetch} keeps it if Sidekiq retries the job.
      def finish(failed:)
        lock.finish(again: false) if @name && !JobFetch.decides?(lock, failed:)
        @lock = nil
      end

      private

      # Whether the job has been in a queue before. Such a job is never refused.
      def accepted? = @dequeued || @job.executions.to_i.positive?

      # Acquires the lock that the job holds while it is queued. Returns whether the job may enter its queue.
      def acquire
        return true.tap { lock.requeue(delay) } if accepted?
        return lock.enqueue(delay) unless Queues.table?(@job)
        return lock.enqueue(delay, uncommitted: true) if Queues.in_transaction?

        lock.enqueue(delay) || lock.enqueue_after_commit_of_holder(delay)
      end

      # Whether a deferred job with `on_conflict: :raise` finds its lock taken already. The caller then gets
      # JobNotUnique before the commit, while it can still rescue the error or roll back.
      def raises_before_commit?
        !accepted? && option(:on_conflict) == :raise && Queues.in_transaction? && lock.holders.any?
      end

      # Enqueues a refused job again if its transaction commits, as the job that has refused it may be gone by then.
      def try_again_after_commit
        connections = @deferred || Queues.table?(@job) ? TransactionWatch.open_connections : []
        TransactionWatch.new(lock, connections) do |watch|
          next unless watch.committed? && !watch.repeated?

          @second_try = true
          @job.enqueue
        ensure
          @second_try = false
        end
      end

      def watch_deferral
        @watch = TransactionWatch.new(lock, TransactionWatch.open_connections) do |watch|
          LockLifecycle.awaiting_push.delete(@job.job_id) if !watch.committed? || watch.skipped?
        end
      end

      # Returns whether the job may enter its queue after the commit. A conflict raises nothing, as an error after the
      # commit would make Rails drop the transaction's other jobs.
      def admit_after_commit
        return true if (accepted? || !@watch&.repeated?) && acquire

        action = option(:on_conflict)
        conflict(:conflict, @name, action == :raise ? :log : action)
      rescue unavailable => e
        admit_in_outage(e)
      end

      # Handles an outage of the lock's server after the job's transaction has committed. Returns true, so that the job
      # is queued without its lock, unless the program has an `on_redis_connection_error` handler.
      def admit_in_outage(error)
        return handle_outage(error) if option(:on_redis_connection_error).respond_to?(:call)

        Fencelock.logger.warn("job #{@job.job_id} is queued without its lock, as its transaction has committed: " \
                              "#{error.message}")
        true
      end

      def handle_outage(error)
        handler = option(:on_redis_connection_error)
        raise error unless handler.respond_to?(:call)

        handler.call(@job, resource: @name, error:)
        false
      end

      # Whether the queue may deliver a copy of the job during a run that goes on to succeed. Sidekiq never does: it
      # requeues only a run that it aborts.
      def redelivers? = lock.excludes_other_runs? && @job.class.queue_adapter_name != "sidekiq"

      def perform_once
        redelivery = Redelivery.new(@job, lock)
        return @job.logger&.info("Skipped a copy of the finished job #{@job.job_id}") if redelivery.finished?

        yield
        # A job that has enqueued itself again, as for a retry, is not finished, so its copies must not be skipped.
        redelivery.note_success unless @enqueued
      end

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
