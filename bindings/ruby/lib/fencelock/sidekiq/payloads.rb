# frozen_string_literal: true

require "sidekiq"

module Fencelock
  # Finds the locks that a payload of Sidekiq names: that of `sidekiq_options`, and that of ActiveJob's `unique`.
  # @api private
  module SidekiqPayloads
    # The classes that run an ActiveJob. A payload from their own `perform_in` lacks the field "wrapped".
    WRAPPERS = %w[ActiveJob::QueueAdapters::SidekiqAdapter::JobWrapper Sidekiq::ActiveJob::Wrapper].freeze

    @readers = []

    class << self
      # Returns Sidekiq's configuration. Sidekiq 6 keeps it in the Sidekiq module itself.
      def sidekiq = ::Sidekiq.respond_to?(:default_configuration) ? ::Sidekiq.default_configuration : ::Sidekiq

      # Adds a block that gets a payload and its Redis pool, and returns a {JobLock} or nil.
      def add_reader(&reader) = @readers << reader

      def locks(item, pool = ::Sidekiq.redis_pool)
        item.is_a?(Hash) ? @readers.filter_map { |reader| reader.call(item, pool) } : []
      rescue Error => e
        # Raising would lose a job that has left its queue.
        Fencelock.logger.warn("the lock of job #{item["jid"]} could not be updated: #{e.message}")
        []
      end

      def locks_in_json(json)
        json.include?(JobLock::NAME) ? locks(::Sidekiq.load_json(json)) : []
      rescue JSON::ParserError
        []
      end

      # Returns the serialized ActiveJob in a payload; nil for another job.
      def active_job(item)
        data = Array(item["args"]).first if item["wrapped"] || WRAPPERS.include?(item["class"].to_s)
        data if data.is_a?(Hash) && data.key?("job_id")
      end

      # Runs a script in Sidekiq's Redis. Sidekiq 7 went from redis-rb to redis-client.
      def run_script(script, keys, arguments)
        ::Sidekiq.redis do |redis|
          next redis.eval(script, keys, arguments) if ::Sidekiq::VERSION.to_i < 7

          redis.call("EVAL", script, keys.size, *keys, *arguments)
        end
      end
    end
  end
  private_constant :SidekiqPayloads
end
