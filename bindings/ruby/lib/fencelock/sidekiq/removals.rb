# frozen_string_literal: true

require "sidekiq"
require "sidekiq/api"

module Fencelock
  # Reports the jobs that leave Sidekiq without a successful run: they die, or its API or web pages delete them.
  # @api private
  module SidekiqRemovals
    @subscribers = []

    class << self
      # Sidekiq 6 keeps its settings in its module.
      def sidekiq = ::Sidekiq.respond_to?(:default_configuration) ? ::Sidekiq.default_configuration : ::Sidekiq

      def subscribe(&subscriber) = @subscribers << subscriber

      def report(item) = @subscribers.each { |subscriber| subscriber.call(item) }
    end

    # Reports one deleted job.
    module Delete
      def delete = super.tap { |deleted| SidekiqRemovals.report(item) if deleted }
    end

    # Reports the jobs of a queue or a set that is emptied.
    module Clear
      def clear
        locked = filter_map { |job| job.item if job.value.include?("fencelock_lock") }
        super.tap { locked.each { |item| SidekiqRemovals.report(item) } }
      end
    end

    [::Sidekiq::JobRecord, ::Sidekiq::SortedEntry].each { |job| job.prepend(Delete) }
    [::Sidekiq::Queue, ::Sidekiq::ScheduledSet, ::Sidekiq::RetrySet].each { |jobs| jobs.prepend(Clear) }
    sidekiq.death_handlers << ->(item, _error) { report(item) }
  end
  private_constant :SidekiqRemovals
end
