# frozen_string_literal: true

module Fencelock
  # A run of Rails' executor: a request or a job. If the run has acquired a lease that is garbage-collected without a
  # release, the engine learns of the run's end, and leaves that lease to expire.
  # @api private
  class Run
    # How many seconds a lease may outlast its run before the garbage collector looks for it. An idle process would
    # never collect it.
    COLLECT_AFTER = 2
    # How many leases a run lists before the released ones are first removed.
    PRUNE_AT = 64

    # The executor's hook, which begins and ends each run.
    module Hook
      def self.run = Thread.current[:fencelock_run] = Run.new

      def self.complete(run) = run.finish
    end

    @outlasting = []
    @next_look = 0

    class << self
      # Returns the calling fiber's run; nil outside Rails' executor.
      def current
        run = Thread.current[:fencelock_run]
        run unless run&.ended?
      end

      # Runs the garbage collector soon, unless the leases with these boxes are released by then.
      def collect_soon(handle_boxes)
        @outlasting.concat(handle_boxes)
        now = Process.clock_gettime(Process::CLOCK_MONOTONIC)
        return if now < @next_look

        @next_look = now + COLLECT_AFTER
        Thread.new do
          Thread.handle_interrupt(Object => :immediate) { sleep COLLECT_AFTER }
          GC.start if @outlasting.shift(@outlasting.size).any?(&:first)
        end
      rescue ThreadError
        # If no thread can be started, rely on Ruby's automatic garbage collection.
        nil
      end
    end

    def initialize
      @handle_boxes = []
      @prune_at = PRUNE_AT
      @forgotten = []
      @ended = false
    end

    def ended? = @ended

    # Notes a lease that the run has acquired, by the array that has its handle until its release.
    def add(handle_box)
      if @handle_boxes.size >= @prune_at
        @handle_boxes.select!(&:first)
        @prune_at = [PRUNE_AT, 2 * @handle_boxes.size].max
      end
      @handle_boxes << handle_box
    end

    # Takes over the handle of a garbage-collected lease. A finalizer calls this, so it must not lock a mutex.
    def take_forgotten(handle)
      @forgotten << handle
      report_end if @ended
    end

    def finish
      @ended = true
      report_end
      outlasting = @handle_boxes.select(&:first)
      @handle_boxes.clear
      Run.collect_soon(outlasting) unless outlasting.empty?
    end

    private

    def report_end
      while (handle = @forgotten.pop)
        Native.fencelock_lease_abandon(handle, nil)
        Native.fencelock_lease_free(handle)
      end
    end
  end
  private_constant :Run
end
