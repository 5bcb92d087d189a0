# frozen_string_literal: true

require_relative "transaction_watch"

module Fencelock
  module ActiveJobLocks
    # Tells when a job that is enqueued now becomes visible to workers: at once, or at the commit of a transaction.
    # @api private
    module Queues
      # These adapters never store a job in the program's database. Any other adapter may.
      OUTSIDE_DATABASE = %w[async backburner inline resque shoryuken sidekiq sneakers sucker_punch test].freeze
      # The classes through which ActiveJob pushes to Sidekiq.
      SIDEKIQ_WRAPPERS = %w[ActiveJob::QueueAdapters::SidekiqAdapter::JobWrapper Sidekiq::ActiveJob::Wrapper].freeze

      class << self
        def in_transaction? = TransactionWatch.open_connections.any?

        # Whether the job's queue may be a table in the program's database. A job that is written there inside a
        # transaction is queued only once that commits.
        def table?(job) = !OUTSIDE_DATABASE.include?(job.class.queue_adapter_name)

        # Whether Rails or Sidekiq holds the job back until the open transaction has committed.
        def defers?(job) = in_transaction? && (rails_defers?(job) || sidekiq_defers?(job))

        # Whether the program has called `Sidekiq.transactional_push!`, which sets the option `client_class`.
        def sidekiq_defers?(job)
          # Test the adapter's class, as ActiveJob::TestHelper replaces the adapter, but not `queue_adapter_name`.
          return false unless job.queue_adapter.class.name&.end_with?("SidekiqAdapter")

          SIDEKIQ_WRAPPERS.filter_map(&:safe_constantize).any? do |wrapper|
            ![nil, ::Sidekiq::Client].include?(wrapper.get_sidekiq_options["client_class"])
          end
        end

        private

        # Whether the job's `enqueue_after_transaction_commit` is on. Rails 7.2 has :always, :never and :default for
        # this setting, Rails 8.1 true and false, and Rails 8.0 all five.
        def rails_defers?(job)
          return false unless defined?(::ActiveJob::EnqueueAfterTransactionCommit)
          return false unless job.is_a?(::ActiveJob::EnqueueAfterTransactionCommit)

          setting = job.class.enqueue_after_transaction_commit
          return setting if ::ActiveJob.version >= Gem::Version.new("8.1.a")
          return setting && setting != :never unless setting == :default

          ::ActiveJob::VERSION::MAJOR < 8 && job.queue_adapter.enqueue_after_transaction_commit?
        end
      end
    end
    private_constant :Queues
  end
end
