# frozen_string_literal: true

require_relative "transaction_watch"

module Fencelock
  module ActiveJobLocks
    # One enqueue of a job that has reserved its lock. The call of the queue's adapter decides whether the lock stays.
    # ActiveJob's callbacks can't: they may fail after the job is stored, or end while it still waits for a commit.
    # @api private
    class Enqueue
      # These adapters keep their jobs in the process, so the locks have to end with the process.
      IN_MEMORY = %w[async sucker_punch].freeze
      # These adapters write on ActiveRecord's connection, but without its notifications.
      SILENT_WRITERS = %w[que queue_classic].freeze

      # Passes an adapter's calls through {Enqueue#store}.
      module Adapter
        def enqueue(job, ...) = job.is_a?(Job) ? job.storing_with_lock { super } : super

        def enqueue_at(job, ...) = job.is_a?(Job) ? job.storing_with_lock { super } : super
      end

      @in_memory = {}

      class << self
        # The held locks of the jobs that wait in this process, by the job's id.
        attr_reader :in_memory

        # The enqueue whose adapter is running.
        def current = Thread.current[:fencelock_enqueue]
      end

      # Whether the adapter has reached Sidekiq's client, which `Sidekiq.transactional_push!` defers to the commit.
      attr_writer :pushed

      def initialize(job, lock)
        @job = job
        @lock = lock
        @reservation = lock.reservation
        @adapter_name = job.class.queue_adapter_name
        @writers = []
      end

      def of?(id) = id == @lock.id

      # Runs ActiveJob's remaining callbacks in the block.
      def run
        watch_adapter(@job.queue_adapter)
        accepted = yield
        accepted = @job.successfully_enqueued? if @job.respond_to?(:successfully_enqueued?)
      ensure
        (accepted ? await_commit : @reservation.withdraw) unless @adapter_called
      end

      # Runs the adapter's call in the block. `delay` is the time in seconds until the job is due.
      def store(delay, &)
        @adapter_called = true
        @lock.requeue(delay) if @awaits_commit
        @reservation = @lock.reservation or return yield
        # The inline adapter runs the whole job within the block, so the lock needs its full TTL now.
        @reservation.confirm if @adapter_name == "inline"
        hold_in_memory(delay) if IN_MEMORY.include?(@adapter_name)
        call_adapter(&)
      end

      # Notes a statement of the adapter. A queue in the program's database loses the job in a rollback.
      def note_statement(connection, sql)
        @writers |= [connection] if connection&.transaction_open? && connection&.write_query?(sql)
      end

      private

      def watch_adapter(adapter)
        return if adapter.is_a?(Adapter) || adapter.frozen?

        adapter.is_a?(Module) ? adapter.singleton_class.prepend(Adapter) : adapter.extend(Adapter)
      end

      def hold_in_memory(delay)
        # The worker's thread gets a copy, as this thread may still use the lock in a run that enqueues its retry.
        Enqueue.in_memory[@lock.id] = @lock.dup.tap { |lock| lock.hold(delay) }
      end

      def call_adapter
        outer = Enqueue.current
        Thread.current[:fencelock_enqueue] = self
        stored = false
        yield.tap { stored = true }
      ensure
        Thread.current[:fencelock_enqueue] = outer
        stored ? confirm : withdraw
      end

      def confirm
        return @pushed ? @reservation.confirm : await_commit if @adapter_name == "sidekiq"

        @reservation.confirm
        @writers |= TransactionWatch.open_connections if SILENT_WRITERS.include?(@adapter_name)
        free_on_rollback(@writers.select(&:transaction_open?))
      end

      def withdraw
        Enqueue.in_memory.delete(@lock.id)&.cancel
        @reservation.withdraw
      end

      def await_commit
        connections = TransactionWatch.open_connections
        @awaits_commit = connections.any? && @lock.ends_with_job? && @job.queue_adapter.is_a?(Adapter)
        @awaits_commit ? @lock.hold : @reservation.confirm
        free_on_rollback(connections)
      end

      def free_on_rollback(connections) = TransactionWatch.new(@lock, connections)

      ActiveSupport::Notifications.subscribe("sql.active_record") do |_name, _start, _finish, _id, payload|
        current&.note_statement(payload[:connection], payload[:sql])
      end
    end
    private_constant :Enqueue
  end
end
