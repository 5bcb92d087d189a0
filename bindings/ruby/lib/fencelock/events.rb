# frozen_string_literal: true

module Fencelock
  # An asynchronous call of the C library, which an event completes.
  # @api private
  class Call
    # The lease's handle; 0 for none.
    attr_reader :lease
    # The lease's fencing token.
    attr_reader :fence
    # The error; nil after a success.
    attr_reader :failure

    def initialize
      @done = Thread::Queue.new
      @mutex = Mutex.new
      @completion = ConditionVariable.new
    end

    def completed? = @done.closed?

    # Waits until the call is complete. It is safe to call again after an asynchronous exception.
    def wait
      @done.pop
      self
    end

    # Waits until the call is complete, for at most this many seconds.
    def wait_for(seconds)
      @mutex.synchronize { @completion.wait(@mutex, seconds) unless completed? }
    end

    def complete(lease, fence, failure)
      @lease = lease
      @fence = fence
      @failure = failure
      @done.close
      @mutex.synchronize { @completion.broadcast }
    end
  end
  private_constant :Call

  # Matches the C library's events to the asynchronous calls of one client. One thread receives all events.
  # @api private
  class Events
    LOST = 3
    private_constant :LOST

    def initialize(client)
      @client = client
      @mutex = Mutex.new
      @last_number = 0
    end

    # Returns the number for a new call, and starts the event thread if it isn't running.
    def number
      @mutex.synchronize do
        # A forked process lacks the thread, and the parent's calls are not its own.
        start_thread unless @thread&.alive?
        @last_number += 1
      end
    end

    # Returns the {Call} with this number. The caller or the event creates it, whichever comes first. It isn't created
    # with the number, as most calls complete without an event.
    def call(number)
      @mutex.synchronize { @calls[number] ||= Call.new }
    end

    # Registers the object whose `lost` method receives the loss event with this number.
    def on_lost(number, lease)
      @mutex.synchronize { @losses[number] = lease }
    end

    # Waits until a call is complete, and returns and forgets it. It reads events itself, because at exit the event
    # thread may end before a thread that releases a lock.
    def await_call(number)
      call = call(number)
      while dispatch_events && !call.completed?
        # If the event thread reads the event first, the descriptor won't become readable, so wait for the call then.
        @thread&.alive? && @thread != Thread.current ? call.wait_for(0.05) : @readable.wait_readable(0.05)
      end
      forget(number)
      call
    end

    # Ignores later events of a call or a lease.
    def forget(number)
      @mutex.synchronize { @calls.delete(number) || @losses.delete(number) }
    end

    # Dispatches the events that have arrived. Returns false if the client was closed and has no more events.
    def dispatch_events
      results = Native.results
      while Native.fencelock_wait_event(@client, 0, results.outcome, results.error).zero?
        return true if results.outcome[:kind].zero?

        dispatch(results.outcome)
      end
      Fencelock.take_error(results.error)
      false
    end

    # Stops the event thread. It must be called before the client is freed.
    def stop
      @thread&.kill&.join
    end

    private

    def start_thread
      Fencelock.restart_log_after_fork
      Measurements.ensure_collector
      @calls = {}
      @losses = {}
      # The thread waits in Ruby for this descriptor, as Ruby can't kill a thread that blocks in a C function.
      @readable = IO.for_fd(Native.query(:fencelock_client_fd, @client, :int32), autoclose: false)
      # The thread may be killed only while it waits, as each event that it has read must be dispatched.
      @thread = Thread.new { Thread.handle_interrupt(Object => :never) { serve } }
      @thread.name = "fencelock-events"
    rescue ThreadError
      # No thread can start while the process exits. `await_call` then reads the events of the last releases.
    end

    def serve
      Thread.handle_interrupt(Object => :immediate) { @readable.wait_readable } while dispatch_events
    end

    def dispatch(event)
      failure = event[:status].zero? ? nil : Error.of(FencelockCalls.take_error(event[:error]))
      if event[:kind] == LOST
        forget(event[:call])&.lost(failure.reason)
      else
        call(event[:call]).complete(event[:lease], event[:fence], failure)
      end
    end
  end
  private_constant :Events
end
