# frozen_string_literal: true

module Fencelock
  module SidekiqLocks
    # Confirms the locks of jobs once Sidekiq has written the jobs to Redis. Middleware can't: it ends before the write.
    # @api private
    module Pushes
      # The reservations of one push that await its write to Redis, and how many seconds they last unconfirmed.
      Pending = Struct.new(:reservations, :seconds) do
        # Confirms or withdraws all reservations. It stops at the first failure, as each request in an outage is slow.
        def settle(outcome) = reservations.slice!(0..).all?(&outcome)
      end

      class << self
        def pending = Thread.current[:fencelock_push]

        def seconds = pending&.seconds || JobReservation::PUSH_TTL

        # Defers a reservation until the write, or confirms it now if there is no push, as with `perform_inline`.
        def add(reservation) = pending ? pending.reservations << reservation : reservation.confirm

        def watch(seconds)
          outer = pending
          own = Thread.current[:fencelock_push] = Pending.new([], seconds)
          yield.tap { own.settle(:confirm) }
        ensure
          Thread.current[:fencelock_push] = outer
          own&.settle(:withdraw)
        end
      end

      def push(...) = Pushes.watch(JobReservation::PUSH_TTL) { super }

      # Allows more time for a larger bulk, as the first job's lock must last until all jobs are written.
      def push_bulk(items, ...)
        count = items["args"].is_a?(Array) ? items["args"].size : 1000
        Pushes.watch([JobReservation::PUSH_TTL + (count / 10), 600].min) { super }
      end

      private

      # Confirms after each write of a bulk, as the jobs of an earlier write stay queued if a later one fails.
      def raw_push(...) = super.tap { Pushes.pending&.settle(:confirm) }

      ::Sidekiq::Client.prepend(self)
    end
    private_constant :Pushes
  end
end
