# frozen_string_literal: true

require_relative "queues"

module Fencelock
  module ActiveJobLocks
    # One enqueue of a job that has reserved its lock. The lock stays if the queue's adapter stores the job. ActiveJob's
    # callbacks can't tell that, as they may fail after the job is stored.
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

        # Makes a queue adapter's calls pass through {Adapter}. Returns false for a frozen adapter, which can't be
        # changed.
        def watch(adapter)
          return true if adapter.is_a?(Adapter)
          return false if adapter.frozen?

          adapter.is_a?(Module) ? adapter.singleton_class.prepend(Adapter) : adapter.extend(Adapter)
          true
        end
      end

      # `delay` is the time in seconds until the job is due.
      def initialize(job, lock, delay)
        @job = job
        @lock = lock
        @delay = delay
        @reservation = lock.reservation
        @adapter_name = job.class.queue_adapter_name
        @writers = []
      end

      def of?(id) = id == @lock.id

      # Whether ActiveJob's callbacks have ended before the queue's adapter was called, as when the job is held back
      # until a commit. If the adapter is called later, the job is checked for a duplicate again.
      def put_off? = @put_off

      # Runs ActiveJob's remaining callbacks in the block.
      def run
        is_watched = Enqueue.watch(@job.queue_adapter)
        accepted = yield
        accepted = @job.successfully_enqueued? if @job.respond_to?(:successfully_enqueued?)
      ensure
        unless @adapter_called
          @put_off = is_watched
          accepted && !is_watched ? confirm : @reservation.withdraw
        end
      end

      # Wraps the call of the queue's adapter, which is the block. The job keeps its lock if that call succeeds.
      def store(&)
        @adapter_called = true
        # The inline adapter runs the whole job within the block, so the lock needs its full TTL now.
        @reservation.confirm if @adapter_name == "inline"
        hold_in_memory if IN_MEMORY.include?(@adapter_name)
        call_adapter(&)
      end

      # Notes a statement of the adapter. A queue in the program's database loses the job in a rollback.
      def note_statement(connection, sql)
        @writers |= [connection] if connection&.transaction_open? && connection&.write_query?(sql)
      end

      private

      def hold_in_memory
        # The worker's thread gets a copy, as this thread may still use the lock in a run that enqueues its retry.
        Enqueue.in_memory[@lock.id] = @lock.dup.tap { |lock| lock.hold(@delay) }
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
        @reservation.confirm
        @writers |= TransactionWatch.open_connections if SILENT_WRITERS.include?(@adapter_name)
        connections = @writers.select(&:transaction_open?)
        return @lock.commit(@delay) if connections.empty?

        TransactionWatch.new(@lock, connections) { |watch| watch.committed? ? @lock.commit(@delay) : @lock.cancel }
      end

      def withdraw
        Enqueue.in_memory.delete(@lock.id)&.cancel
        @reservation.withdraw
      end

      ActiveSupport::Notifications.subscribe("sql.active_record") do |_name, _start, _finish, _id, payload|
        current&.note_statement(payload[:connection], payload[:sql])
      end
    end
    private_constant :Enqueue
  end
end
