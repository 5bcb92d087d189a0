# frozen_string_literal: true

require "sidekiq"
require "sidekiq/api"

module Fencelock
  # Reports the jobs that leave Sidekiq without a successful run: they die, or its API or web pages delete them.
  # @api private
  module SidekiqRemovals
    @subscribers = []

    class << self
      # Returns Sidekiq's configuration. Sidekiq 6 keeps it in the Sidekiq module itself.
      def sidekiq = ::Sidekiq.respond_to?(:default_configuration) ? ::Sidekiq.default_configuration : ::Sidekiq

      def subscribe(&subscriber) = @subscribers << subscriber

      def report(item) = @subscribers.each { |subscriber| subscriber.call(item) }
    end

    # Reports a job that is deleted from a queue.
    module Delete
      def delete = super.tap { |deleted| SidekiqRemovals.report(item) if deleted }
    end

    # Reports a job that is deleted from a set. An entry's own `delete` calls one of these methods.
    module DeleteFromSet
      # The results that mean that a job was deleted. Sidekiq 7 returns Redis' count, and 0 is truthy in Ruby.
      DELETED = [true, 1].freeze

      def delete_by_value(name, value)
        result = super
        was_locked = DELETED.include?(result) && value.include?("fencelock_lock")
        SidekiqRemovals.report(::Sidekiq.load_json(value)) if was_locked
        result
      end

      def delete_by_jid(score, jid)
        entry = fetch(score, jid).first
        super.tap { |result| SidekiqRemovals.report(entry.item) if entry && DELETED.include?(result) }
      end

      def delete(score, jid) = delete_by_jid(score, jid)
    end

    # Reports the jobs of a queue or a set that is emptied.
    module Clear
      def clear
        locked = filter_map { |job| job.item if job.value.include?("fencelock_lock") }
        super.tap { locked.each { |item| SidekiqRemovals.report(item) } }
      end
    end

    ::Sidekiq::JobRecord.prepend(Delete)
    ::Sidekiq::JobSet.prepend(DeleteFromSet)
    [::Sidekiq::Queue, ::Sidekiq::ScheduledSet, ::Sidekiq::RetrySet].each { |jobs| jobs.prepend(Clear) }
    sidekiq.death_handlers << ->(item, _error) { report(item) }
  end
  private_constant :SidekiqRemovals
end
