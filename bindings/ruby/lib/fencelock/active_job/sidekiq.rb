# frozen_string_literal: true

require_relative "../sidekiq/fetches"
require_relative "../sidekiq/removals"

module Fencelock
  module ActiveJobLocks
    # Keeps the lock of a job that Sidekiq pushes without ActiveJob's callbacks: a retry, a scheduled job that is due, a
    # job that middleware puts back, or one that has waited for a commit.
    # @api private
    module SidekiqPush
      # Frees the locks of the jobs that a test clears from the queues of `Sidekiq::Testing.fake!`.
      module FakeQueues
        def clear_all = free_locks(jobs_by_queue.values + jobs_by_worker.values).then { super }

        def clear_for(queue, name) = free_locks(jobs_by_queue[queue.to_s] + jobs_by_worker[name]).then { super }

        private

        def free_locks(items) = items.flatten.uniq.each { |item| SidekiqPayloads.locks(item).each(&:dequeue) }
      end

      def push(item)
        data = SidekiqPayloads.active_job(item) if item.is_a?(Hash)
        return super unless data&.key?(JobLock::NAME)

        # A program can load Sidekiq's test modes after this file.
        ::Sidekiq::Queues.singleton_class.prepend(FakeQueues) if defined?(::Sidekiq::Queues)
        return super if Enqueue.current&.of?(data["job_id"])

        held_back = LockLifecycle.awaiting_push.delete(data["job_id"])
        return held_back.storing_after_commit { super } if held_back

        # Sidekiq's client middleware looks after a lock of `sidekiq_options`.
        lock = SidekiqPayloads.locks(item.except(JobLock::NAME), redis_pool).first
        lock&.requeue(item["at"] ? item["at"].to_f - Time.now.to_f : 0)
        lock&.reservation ? lock.reservation.settle { super } : super
      end

      ::Sidekiq::Client.prepend(self)
      SidekiqPayloads.add_reader { |item| ActiveJobLocks.lock_of(SidekiqPayloads.active_job(item)) }
    end
    private_constant :SidekiqPush
  end
end
