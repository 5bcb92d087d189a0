# frozen_string_literal: true

require_relative "payloads"
require "sidekiq/fetch"
require "sidekiq/processor"

module Fencelock
  # Runs each job of a worker in a {JobFetch}, and tells it whether Sidekiq retries or returns the job. Middleware can't
  # know that: other middleware may enclose it, and Sidekiq decides after all middleware has ended.
  # @api private
  module SidekiqFetches
    # Encloses all that a worker does with a job.
    module Processor
      # Sidekiq has returned the job to its queue before this call, so it is queued even if it rescues the interrupt.
      def kill(...)
        JobFetch.current(thread)&.returned = true if thread
        super
      end

      private

      def dispatch(item, ...)
        return super unless item.is_a?(Hash)

        JobFetch.new(SidekiqPayloads.locks(item), item["jid"]).run { super }
      end

      def execute_job(...) = JobFetch.current ? JobFetch.current.performing { super } : super
    end

    # Acquires the locks that jobs freed at their start, when a shutdown returns those jobs to their queues. It does so
    # before the push, as another worker may finish a job right after it.
    module Shutdown
      # How many seconds the push waits for the locks. The jobs are lost if the process is killed before the push.
      LOCK_WAIT = 2

      def bulk_requeue(works, ...)
        locks = works.flat_map { SidekiqPayloads.locks_in_json(_1.job) }.reject { _1.strategy == :until_executed }
        Thread.new { locks.each { |lock| lock.requeue(0) } }.join(LOCK_WAIT)
        reservations = locks.filter_map(&:reservation)
        super.tap { reservations.all?(&:confirm) }
      end
    end

    # Keeps the locks of a job whose retry is stored. Each of a worker's threads has its own Sidekiq::JobRetry.
    module Retry
      # Sidekiq adds up to this many seconds to a backoff, for each failure so far.
      JITTER = 10

      private

      # Sidekiq 6.5 has renamed this method.
      name = ::Sidekiq::JobRetry.private_method_defined?(:attempt_retry) ? :attempt_retry : :process_retry
      define_method(name) do |*arguments|
        @fencelock_retried = []
        super(*arguments).tap { @fencelock_retried.slice!(0..).each { |lock| lock.reservation&.confirm } }
      ensure
        @fencelock_retried.slice!(0..).select(&:ends_with_job?).each(&:cancel)
      end

      # Sidekiq stores the retry right after this call, unless the result is a verdict against it.
      def delay_for(instance, count, ...)
        super.tap do |result|
          delay = Array(result).last
          next unless delay && JobFetch.current

          @fencelock_retried = JobFetch.current.locks.select { _1.requeue_for_retry(delay + (JITTER * (count + 1))) }
        end
      end
    end

    ::Sidekiq::Processor.prepend(Processor)
    ::Sidekiq::BasicFetch.prepend(Shutdown)
    ::Sidekiq::JobRetry.prepend(Retry)
  end
  private_constant :SidekiqFetches
end
