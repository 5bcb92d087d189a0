# frozen_string_literal: true

module Fencelock
  # Reports the loss of one lease as `lost.fencelock`, once. It does not refer to the lease, so the garbage collector
  # still finds a forgotten one.
  # @api private
  class LossReport
    def initialize(events, group)
      @events = events
      @group = group
    end

    # Returns a report for another lease that was acquired together with this report's lease.
    def sibling = LossReport.new(@events, @group)

    def watch(handle, lock, fence)
      @pending_payload = [{lock:, group: @group, fence:}]
      @number = @events.number
      @events.on_lost(@number, self)
      Native.fencelock_lease_watch(handle, @number, nil)
    end

    # Called on the event thread. Subscribers run on a new thread, as they must not block that one.
    def lost(reason) = Thread.new { Thread.handle_interrupt(Object => :immediate) { publish(reason) } }

    # Ends the watch, and publishes a loss that the release found before the loss event arrived.
    def finish(reason)
      @events.forget(@number)
      # A lease that stays with the parent of a fork is not lost.
      publish(reason) if reason && reason != :forked
    end

    private

    def publish(reason)
      payload = @pending_payload.pop or return
      ::ActiveSupport::Notifications.instrument(Notifications::LOST, {**payload, reason:})
    rescue StandardError => e
      Fencelock.logger.warn("a subscriber of #{Notifications::LOST} failed: #{e.inspect}")
    end
  end
  private_constant :LossReport

  # Publishes events to ActiveSupport::Notifications. Each acquire checks which of them have subscribers.
  # @api private
  module Notifications
    ACQUIRE = "acquire.fencelock"
    LOST = "lost.fencelock"
    MEASUREMENTS = "measurements.fencelock"

    @mutex = Mutex.new

    class << self
      def around(report)
        subscribe_to_measurements if @subscription.nil? && wanted?(MEASUREMENTS)
        # Subscribers may modify their payload, so they get a copy.
        payload = report.dup
        lease = ::ActiveSupport::Notifications.instrument(ACQUIRE, payload) do
          yield
        ensure
          payload.update(report)
        end
        lease&.report_loss { |events| LossReport.new(events, report[:group]) } if wanted?(LOST)
        lease
      end

      def wanted?(name = nil)
        notifier = ::ActiveSupport::Notifications.notifier
        return notifier.listening?(name) if name

        notifier.listening?(ACQUIRE) || notifier.listening?(LOST) || notifier.listening?(MEASUREMENTS)
      end

      private

      def subscribe_to_measurements
        # A listener of measurements may acquire a lock and get here again, so waiting for the mutex could deadlock.
        return unless @mutex.try_lock

        begin
          @subscription ||= Measurements.subscribe { |series| publish(series) }
        ensure
          @mutex.unlock
        end
      end

      def publish(series)
        if wanted?(MEASUREMENTS)
          ::ActiveSupport::Notifications.instrument(MEASUREMENTS, {series:}) if series.any?
        elsif (ended = @subscription)
          @subscription = nil
          ended.unsubscribe
        end
      end
    end
  end
  private_constant :Notifications
end
