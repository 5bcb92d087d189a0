# frozen_string_literal: true

module Fencelock
  module SidekiqLocks
    # Confirms the locks of jobs once Sidekiq has written the jobs to Redis. Middleware can't: it ends before the write.
    # @api private
    module Pushes
      # The reservations of one call that wait for a write, and how many seconds they last.
      Pending = Struct.new(:reservations, :seconds) do
        # Each request to a server that is away takes seconds, so the first failure ends the round.
        def settle(outcome) = reservations.slice!(0..).all?(&outcome)
      end

      class << self
        def pending = Thread.current[:fencelock_push]

        def seconds = pending&.seconds || JobReservation::PUSH

        # `perform_inline` calls the middleware without a push.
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

      def push(...) = Pushes.watch(JobReservation::PUSH) { super }

      # The first job's lock must last until all others have theirs.
      def push_bulk(items, ...)
        count = items["args"].is_a?(Array) ? items["args"].size : 1000
        Pushes.watch([JobReservation::PUSH + (count / 10), 600].min) { super }
      end

      private

      # A bulk has several writes, and the jobs of an earlier one stay if a later one fails.
      def raw_push(...) = super.tap { Pushes.pending&.settle(:confirm) }

      ::Sidekiq::Client.prepend(self)
    end
    private_constant :Pushes
  end
end
