# frozen_string_literal: true

require "digest/sha2"

module Fencelock
  module ActiveJobLocks
    # Skips a second delivery of a job whose first delivery has succeeded meanwhile.
    #
    # A queue such as SQS delivers a job again if its run takes long. The copy waits for the lock of that run, which may
    # yet be aborted by a shutdown. A run that succeeds while a copy waits leaves a marker for the copy: a lock that is
    # named after the job.
    # @api private
    class Redelivery
      def initialize(job, lock)
        @lock = lock
        # The marker includes `enqueued_at`, so that a retry, which has the same job id, is not taken for a copy.
        @marker = "finished job #{Digest::SHA256.hexdigest("#{job.job_id} #{job.enqueued_at.inspect}")}"
      end

      # Whether this is a copy of a job that has succeeded while the copy waited for its lock.
      def finished?
        @lock.lease.waited.positive? &&
          JobLock.retrying(@lock.id, UnavailableError) { @lock.client.inspect_lock(@marker).holders.any? }
      end

      def note_success
        return if @lock.client.inspect_lock(@lock.lease.name).waiters.zero?

        marker = @lock.client.lock(@marker, group: "jobs", ttl: JobLock::HANDOVER_WAIT, renew: false)
        marker.for_drop_in.try_acquire&.abandon_to_token
      rescue Fencelock::Error => e
        # Only log the failure. An error would make the queue retry the job that has just succeeded.
        Fencelock.logger.warn("a redelivered copy of job #{@lock.id} may run again: #{e.message}")
      end
    end
    private_constant :Redelivery
  end
end
