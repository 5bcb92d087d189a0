# frozen_string_literal: true

module Fencelock
  module SidekiqLocks
    # Confirms the locks of jobs once Sidekiq has written the jobs to Redis. Middleware can't: it ends before the write.
    # @api private
    module Pushes
      # The reservations of one push that await its write to Redis, by jid, and how many seconds they last unconfirmed.
      Pending = Struct.new(:reservations, :seconds, :inline) do
        # Confirms or withdraws reservations. It stops at the first failure, as each request in an outage is slow.
        def settle(outcome, jids = reservations.keys) = jids.filter_map { reservations.delete(_1) }.all?(&outcome)
      end

      # `perform_inline` writes no job, so its reservation is withdrawn if middleware keeps the job from running.
      module Inline
        def perform_inline(...) = Pushes.watch(JobReservation::PUSH_TTL, inline: true) { super }

        def perform_sync(...) = perform_inline(...)
      end

      class << self
        def pending = Thread.current[:fencelock_push]

        def seconds = pending&.seconds || JobReservation::PUSH_TTL

        # Defers a lock's reservation until the write, or confirms it now if the lock has to last without a write.
        def add(jid, lock)
          return lock.reservation&.confirm if pending.nil? || (pending.inline && !lock.ends_with_job?)

          pending.reservations[jid] = lock.reservation
        end

        # Runs a push, which returns the jids of its jobs. Middleware has dropped the other jobs.
        def watch(seconds, inline: false)
          outer = pending
          own = Thread.current[:fencelock_push] = Pending.new({}, seconds, inline)
          yield.tap { |jids| own.settle(:confirm, Array(jids)) }
        ensure
          Thread.current[:fencelock_push] = outer
          own&.settle(:withdraw)
        end
      end

      def push(...) = Pushes.watch(JobReservation::PUSH_TTL) { super }

      # Allows more time for a larger bulk, as the first job's lock must last until all jobs are written.
      # Callers write `items` without braces. From Ruby 3.4 on, `(items, ...)` would not accept that.
      def push_bulk(items, *)
        count = items["args"].is_a?(Array) ? items["args"].size : 1000
        Pushes.watch([JobReservation::PUSH_TTL + (count / 10), 600].min) { super }
      end

      private

      # Confirms after each write of a bulk, as the jobs of an earlier write stay queued if a later one fails.
      def raw_push(items) = super.tap { Pushes.pending&.settle(:confirm, items.map { |item| item["jid"] }) }

      ::Sidekiq::Client.prepend(self)
      ::Sidekiq::Job::Setter.prepend(Inline)
    end
    private_constant :Pushes
  end
end
