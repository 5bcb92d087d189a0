# frozen_string_literal: true

module Fencelock
  # A metric that fencelock measures.
  #
  # - `name`: by OpenTelemetry's conventions, such as "fencelock.wait.duration".
  # - `kind`: :counter, :level or :histogram.
  # - `unit`: "s", "1" for a ratio, or the counted thing in braces.
  # - `buckets`: the upper bounds that suit a histogram, in its unit; empty for other kinds.
  Instrument = Struct.new(:name, :kind, :unit, :description, :buckets, keyword_init: true)

  # rubocop:disable Lint/StructNewOverride

  # The values of one {Instrument} for one set of attributes, which is a hash of strings.
  #
  # A counter has one value: its growth since the last collection, which may be 0. A level is in every collection,
  # with its current value. A histogram has the values since the last collection, or a random sample of 2,000.
  Series = Struct.new(:instrument, :attributes, :values, keyword_init: true)
  # rubocop:enable Lint/StructNewOverride

  # The measurements of all clients in this process, for any metrics library. Nothing is measured without a subscriber.
  module Measurements
    # The subscription of a listener.
    class Subscription
      # @api private
      def initialize(listener)
        @listener = listener
      end

      # Flushes the last measurements, and ends the subscription. A second call does nothing.
      def unsubscribe = Measurements.remove(self)

      # @api private
      def deliver(collected)
        @listener.call(collected)
      rescue StandardError => e
        Fencelock.logger.warn("a listener of measurements failed: #{e.inspect}") unless @failed
        @failed = true
      end
    end

    # Held while listeners run, so that they receive the values of a level in order.
    @mutex = Mutex.new
    @collector_mutex = Mutex.new
    @subscriptions = [].freeze
    # The counter series that were reported as 0. A later listener needs them, or Prometheus misses the first increase.
    @zero_counters = {}

    class << self
      # Returns every {Instrument}.
      def instruments
        @instruments ||= FencelockCalls.list_instruments.map do |one|
          Instrument.new(
            name: -one.name, kind: one.kind.to_sym, unit: -one.unit, description: -one.description,
            buckets: one.buckets.freeze
          ).freeze
        end.freeze
      end

      # Calls the block with the collected {Series}: every second, at {flush}, at the end of the subscription and at
      # a normal exit. Calls come one at a time. An error in the block is logged, the first time. A forked process
      # keeps the subscription, and measures its own locks. Returns a {Subscription}.
      #
      # Leases and waits that began before the first subscription are not counted.
      def subscribe(&listener)
        raise ArgumentError, "subscribe needs a block that gets the series" unless listener

        subscription = Subscription.new(listener)
        flush
        locked do
          @subscriptions = [*@subscriptions, subscription].freeze
          start_measuring
          subscription.deliver(@zero_counters.values.freeze) if @zero_counters.any?
        end
        subscription
      end

      # Passes all pending measurements to the listeners now. Within a listener, it does nothing.
      def flush
        return if @subscriptions.empty? || @mutex.owned?

        locked do
          collected = collect
          @subscriptions.each { |one| one.deliver(collected) if @subscriptions.include?(one) }
        end
        nil
      end

      # @api private
      def remove(subscription)
        flush if @subscriptions.include?(subscription)
        locked do
          @subscriptions = (@subscriptions - [subscription]).freeze
          stop_measuring if @subscriptions.empty?
        end
        nil
      end

      # Starts the collector thread if there are subscribers and it isn't running, as after a fork.
      # @api private
      def ensure_collector
        @collector_mutex.synchronize do
          next if @subscriptions.empty? || @collector&.alive?

          # A thread inherits its creator's interrupt mask, and one that defers interrupts would block the exit.
          @collector = Thread.new { Thread.handle_interrupt(Object => :immediate) { collect_each_second } }
          @collector.name = "fencelock-measurements"
          # Puma warns of other threads that exist before it forks.
          @collector.thread_variable_set(:fork_safe, true)
        end
      end

      private

      def locked(&) = @mutex.owned? ? yield : @mutex.synchronize(&)

      def start_measuring
        FencelockCalls.keep_measurements(true)
        @at_exit ||= at_exit { flush }
        ensure_collector
      end

      def stop_measuring
        FencelockCalls.keep_measurements(false)
        @zero_counters.clear
        @collector_mutex.synchronize { @collector = nil }
      end

      def collect_each_second
        loop do
          sleep 1
          break unless @collector == Thread.current

          flush
        end
      end

      def collect
        @instruments_by_name ||= instruments.to_h { |instrument| [instrument.name, instrument] }
        FencelockCalls.take_measurements.map do |one|
          instrument = @instruments_by_name.fetch(one.name)
          series = Series.new(instrument:, attributes: one.attributes.freeze, values: one.values.freeze).freeze
          @zero_counters[[one.name, one.attributes]] = series if instrument.kind == :counter && one.values.first.zero?
          series
        end.freeze
      end
    end
  end
end
