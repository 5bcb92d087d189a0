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
    # Whether the waiting caller has a reference to this call. {Events} can then forget the call once it is complete.
    attr_accessor :claimed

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
      @reading = Mutex.new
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

    # As {#call}, and forgets the call once it is complete. So nothing is left if a Timeout ends the caller's wait.
    def claim(number)
      call(number).tap do |call|
        call.claimed = true
        forget(number) if call.completed?
      end
    end

    # Registers the object whose `lost` method receives the loss event with this number.
    def on_lost(number, lease)
      @mutex.synchronize { @losses[number] = lease }
    end

    # Registers the loss callback of a set of leases under this call number. Until {#forget}, it is called with the
    # reason and the lock's name for each lease that is lost.
    def on_each_lost(number, watch)
      @mutex.synchronize { @set_watches[number] = watch }
    end

    # Waits until the call with this number is complete, and returns and forgets it.
    def await_call(number) = await(claim(number))

    # Waits until a claimed call is complete, and returns it. It reads events itself, because at exit the event thread
    # may end before a thread that releases a lock.
    def await(call)
      while dispatch_events && !call.completed?
        # If the event thread reads the event first, the descriptor won't become readable, so wait for the call then.
        @thread&.alive? && @thread != Thread.current ? call.wait_for(0.05) : @readable.wait_readable(0.05)
      end
      call
    end

    # Ignores later events of a call or a lease.
    def forget(number)
      @mutex.synchronize { @calls.delete(number) || @losses.delete(number) || @set_watches.delete(number) }
    end

    # Dispatches the events that have arrived, or waits until another thread has. Returns false if the client was closed
    # and has no more events.
    def dispatch_events
      # Defer interrupts: an event that was read must also be dispatched, as another caller may be waiting for it.
      Thread.handle_interrupt(UNINTERRUPTED) { @reading.synchronize { read_events } }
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
      @set_watches = {}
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

    def read_events
      results = Native.results
      while Native.fencelock_wait_event(@client, 0, results.outcome, results.error).zero?
        return true if results.outcome[:kind].zero?

        dispatch(results.outcome)
      end
      Fencelock.take_error(results.error)
      false
    end

    def dispatch(event)
      failure = event[:status].zero? ? nil : Error.of(FencelockCalls.take_error(event[:error]))
      number = event[:call]
      if event[:kind] == LOST
        watch = @mutex.synchronize { @set_watches[number] }
        watch ? watch.call(failure.reason, failure.lock) : forget(number)&.lost(failure.reason)
      else
        call = call(number)
        call.complete(event[:lease], event[:fence], failure)
        forget(number) if call.claimed
      end
    end
  end
  private_constant :Events
end
