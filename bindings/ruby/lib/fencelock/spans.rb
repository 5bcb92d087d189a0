# frozen_string_literal: true

module Fencelock
  # Runs each acquire inside the installed wrappers: an OpenTelemetry span, or an ActiveSupport notification.
  #
  # A wrapper has `wanted?` and `around(report) { … }`. The report is a hash with the :lock and the :group. When the
  # block has ended, in any way, it has the :outcome too, and :fence and :waited with a lease. The block returns the
  # lease, or nil if the outcome is "busy". Otherwise it raises.
  # @api private
  module Spans
    # The wrappers by their names; nil without any.
    @wrappers = nil
    @mutex = Mutex.new

    class << self
      # Whether any wrapper wants to observe the next acquire.
      def wanted? = @wrappers&.any? { |_, wrapper| wrapper.wanted? }

      # Sets a wrapper, or removes it with nil.
      def use(name, wrapper)
        @mutex.synchronize do
          wrappers = {**@wrappers.to_h, name => wrapper}.compact.freeze
          @wrappers = wrappers.empty? ? nil : wrappers
        end
      end

      # Runs `acquire`, which returns a lease, inside all wrappers.
      def around(lock, group, waits, acquire)
        report = {lock:, group: group || "default"}
        busy = nil
        inner = lambda do
          attempt(report, waits, acquire)
        rescue AcquireTimeoutError => e
          raise if waits

          # A taken lock is a normal result of a try. Hide the exception from wrappers, which would report a failure.
          busy = e
          nil
        end
        @wrappers.to_h.each_value.reduce(inner) { |call, wrapper| -> { wrapper.around(report, &call) } }.call
        raise busy if busy
      end

      private

      def attempt(report, waits, acquire)
        # This outcome remains after Timeout or Thread#kill, which raise no Fencelock::Error.
        report[:outcome] = "cancelled"
        lease = acquire.call
        report.update(outcome: "acquired", fence: lease.fence, waited: lease.waited)
        lease
      rescue Error => e
        report[:outcome] = !waits && e.is_a?(AcquireTimeoutError) ? "busy" : FencelockCalls.error_name(e.code)
        raise
      end
    end
  end
  private_constant :Spans
end
