# frozen_string_literal: true

require "opentelemetry"
require_relative "../fencelock"

module Fencelock
  # Spans and metrics for OpenTelemetry. Spans need the gem opentelemetry-api, and metrics opentelemetry-metrics-api.
  #
  #   require "fencelock/otel"
  #   Fencelock::OTel.install
  module OTel
    SCOPE = "fencelock"
    private_constant :SCOPE

    # Makes a span of each acquire.
    # @api private
    class Traces
      def initialize(provider)
        @tracer = provider.tracer(SCOPE, VERSION)
      end

      def wanted? = true

      def around(report)
        attributes = {"fencelock.lock.name" => report[:lock], "fencelock.group" => report[:group]}
        span = @tracer.start_span("fencelock.acquire", attributes:, kind: :client)
        yield
      rescue Error => e
        unless report[:outcome] == "cancelled"
          span.set_attribute("error.type", report[:outcome])
          span.status = OpenTelemetry::Trace::Status.error(e.message)
        end
        raise
      ensure
        ending = {
          "fencelock.outcome" => report[:outcome], "fencelock.fence" => report[:fence],
          "fencelock.wait.duration" => report[:waited]
        }
        span&.add_attributes(ending.compact)
        span&.finish
      end
    end

    # Records fencelock's metrics in the instruments of one meter provider.
    #
    # Levels are up-down counters that receive differences, as an observable instrument in Ruby has only one series.
    # @api private
    class Metrics
      def initialize(provider)
        meter = provider.meter(SCOPE, version: VERSION)
        prepare_sdk(provider, meter) if provider.respond_to?(:add_view)
        create = {counter: :create_counter, level: :create_up_down_counter, histogram: :create_histogram}
        @instruments = Measurements.instruments.to_h do |one|
          [one.name, meter.public_send(create.fetch(one.kind), one.name, unit: one.unit, description: one.description)]
        end
        @levels = {}
      end

      def start
        @subscription = Measurements.subscribe { |collected| record(collected) }
      end

      def stop
        @subscription.unsubscribe
        update_levels({})
      end

      private

      def prepare_sdk(provider, meter)
        # The API has no bucket advice, and the SDK's default buckets suit ms. The application's views have priority.
        viewed = provider.registered_views.map(&:name)
        Measurements.instruments.each do |one|
          next if one.kind != :histogram || viewed.include?(one.name)

          aggregation = OpenTelemetry::SDK::Metrics::Aggregation::ExplicitBucketHistogram.new(boundaries: one.buckets)
          provider.add_view(one.name, aggregation:, meter_name: SCOPE)
        end
        # The SDK collects instruments in the order of creation. This first one only serves to flush the others.
        meter.create_observable_gauge("fencelock.flush", callback: proc { Measurements.flush })
      end

      # Records the collected series. The SDK modifies attribute hashes, so it gets copies.
      def record(collected)
        levels = {}
        # The root context keeps the flushing thread's span from becoming an exemplar of these values.
        OpenTelemetry::Context.with_current(OpenTelemetry::Context::ROOT) do
          collected.each do |series|
            instrument, attributes, values = *series
            metric = @instruments.fetch(instrument.name)
            case instrument.kind
            when :counter then metric.add(values.first.to_i, attributes: attributes.dup)
            when :level then levels[[instrument.name, attributes]] = values.first.to_i
            else attributes.dup.then { |copy| values.each { |value| metric.record(value, attributes: copy) } }
            end
          end
          update_levels(levels)
        end
      end

      # Adds each level's change. A missing level counts as 0: a forked process inherits the sums, but not the leases.
      def update_levels(levels)
        (@levels.keys | levels.keys).each do |key|
          name, attributes = key
          @instruments.fetch(name).add(levels.fetch(key, 0) - @levels.fetch(key, 0), attributes: attributes.dup)
        end
        @levels = levels
      end
    end
    private_constant :Traces, :Metrics

    @mutex = Mutex.new
    # Metrics are cached by provider, as the SDK can't remove an instrument, and would export a duplicate too.
    @metrics_of = {}.compare_by_identity

    class << self
      # Reports a span for each acquire, and the metrics of all clients. A further call replaces the earlier one. Call
      # it after `OpenTelemetry::SDK.configure`, so that histograms get fencelock's buckets.
      #
      # The providers are the global ones by default. Nil leaves out the spans or the metrics. Without
      # opentelemetry-metrics-api, there are no metrics.
      def install(tracer_provider: OpenTelemetry.tracer_provider, meter_provider: global_meter_provider)
        @mutex.synchronize do
          Spans.use(:otel, tracer_provider && Traces.new(tracer_provider))
          @metrics&.stop
          @metrics = meter_provider && (@metrics_of[meter_provider] ||= Metrics.new(meter_provider))
          @metrics&.start
        end
        nil
      end

      # Flushes the last measurements, and stops reporting spans and metrics.
      def uninstall = install(tracer_provider: nil, meter_provider: nil)

      private

      def global_meter_provider = (OpenTelemetry.meter_provider if OpenTelemetry.respond_to?(:meter_provider))
    end
  end
end
