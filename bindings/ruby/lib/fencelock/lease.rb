# frozen_string_literal: true

module Fencelock
  # A lock that is held, from its grant until it is released or lost. It is renewed in the background.
  #
  # Release every lease. If the garbage collector finds a forgotten one, its renewal stops, a warning names the lock,
  # and the lease expires.
  class Lease
    # The lock's name, without the client's prefix.
    attr_reader :name
    # The fencing token: larger than that of every earlier lease of this lock, and below 2^53. Pass it to the
    # resource, and have the resource reject smaller ones.
    attr_reader :fence
    # How many seconds the acquire spent in the queue; 0 if its first attempt got the lock.
    attr_reader :waited

    # @api private
    def initialize(client, name, handle, fence, waited = Native.ask(:fencelock_lease_waited_us, handle) / 1e6)
      @client = client
      @name = name
      # The finalizer shares this array, as it must not refer to the lease itself.
      @holding = [handle]
      @fence = fence
      @waited = waited
      @when_lost = nil
      @loss_report = nil
      ObjectSpace.define_finalizer(self, self.class.forget(@holding))
    end

    # @api private
    def self.forget(holding)
      proc do
        # At the end of the process, the library releases all locks.
        if (handle = holding.pop) && !Fencelock.ending?
          Native.fencelock_lease_abandon(handle, nil)
          Native.fencelock_lease_free(handle)
        end
      end
    end

    # How many replicas had the lock when it was granted; 0 without `min_replicas`.
    def replicas = Native.ask(:fencelock_lease_replicas, handle, :uint32)

    # This holder's slot, from 0 on. No other holder has the same slot.
    def slot = Native.ask(:fencelock_lease_slot, handle, :uint32)

    # Whether the lock is held at this moment. It needs no round trip.
    def held? = Native.ask(:fencelock_lease_is_held, handle, :int32) != 0

    # How many seconds the lease lasts without renewal; 0 if it is not held.
    def remaining = Native.ask(:fencelock_lease_remaining_ms, handle) / 1000.0

    # The reason of the loss, as {Error#reason}; nil if the lease is not lost.
    def lost_reason = @lost_reason || Fencelock.loss(Native.ask(:fencelock_lease_lost_reason, handle, :int32))

    # Does nothing while the lock is held. Call it before each step of the protected work.
    #
    # Raises {LockLostError} if the lease was lost, and {NotHeldError} if it was released.
    def check = ask(:fencelock_lease_check)

    # Renews the lease now, for its full TTL. Background renewal goes on as before.
    #
    # Raises {LockLostError} if the server refused the renewal, and {UnavailableError} if the server could not be
    # reached. The lease is then still held until its deadline.
    def renew = ask(:fencelock_lease_renew)

    # Calls the block once with the reason when the lease is lost, before another client can get the lock. The block
    # runs on another thread. After a release, it is never called. It keeps the lease from being garbage-collected.
    def on_lost(&block)
      (@when_lost ||= []) << block
      return self if @watch

      @watch = @client.events.number
      @client.events.on_lost(@watch, self)
      FFI::MemoryPointer.new(:uint64) do |error|
        raise Fencelock.taken(error) unless Native.fencelock_lease_watch(handle, @watch, error).zero?
      end
      self
    end

    # The lease of the next lock that was taken together with this one's.
    # @api private
    def next(name)
      other = Native.ask(:fencelock_lease_next, handle)
      lease = Lease.new(@client, name, other, Native.ask(:fencelock_lease_fence, other))
      lease.report_loss { @loss_report.another } if @loss_report
      lease
    end

    # Has the report that the block makes watch this lease.
    # @api private
    def report_loss
      Thread.handle_interrupt(UNINTERRUPTED) do
        @loss_report = yield(@client.events).tap { |report| report.watch(handle, @name, @fence) }
      end
    end

    # Whether the job of this lease was done before.
    # @api private
    def done? = Native.ask(:fencelock_lease_is_done, handle, :int32) != 0

    # Records that the job of this lease is done.
    # @api private
    def mark_done = ask(:fencelock_lease_mark_done)

    # Ends the lease, and leaves the lock taken until it expires, even if the process ends. Returns the owner token.
    # @api private
    def abandon_to_token
      token = FFI::MemoryPointer.new(:char, 32)
      ask(:fencelock_lease_owner_token, token)
      ask(:fencelock_lease_abandon)
      token.read_string
    ensure
      give_back
    end

    # Ends the lease, and leaves the lock taken for at least so many seconds. Raises as {#renew}.
    # @api private
    def abandon_for(seconds)
      ask(:fencelock_lease_abandon_for, Fencelock.millis(:seconds, seconds))
    ensure
      give_back
    end

    # @api private
    def lost(reason)
      # This thread can't be interrupted, but those of the blocks can.
      @when_lost.each do |block|
        Thread.new { Thread.handle_interrupt(Object => :immediate) { block.call(reason) } }
      end
    end

    # Releases the lock. The first waiter gets it at once.
    #
    # Raises {LockLostError} if the lease was lost before, and {NotHeldError} if it was released before. Raises
    # {UnavailableError} if the server did not confirm the release, which is repeated in the background.
    #
    # In a handler of Signal.trap, it does not wait for the server, and raises none of these.
    def release = finish(:fencelock_release_or_begin)

    # Ends the lease's scope: as {#release}, without the wait if the lock has `confirm_release` off.
    # @api private
    def leave = finish(:fencelock_leave_or_begin)

    # Releases the lock without waiting for the answer, unless the lease has ended.
    # @api private
    def give_back
      handle = @holding.pop or return
      reason = @loss_report && Fencelock.loss(Native.ask(:fencelock_lease_lost_reason, handle, :int32))
      Native.fencelock_lease_free(handle)
      @loss_report&.finish(reason)
    end

    def inspect = "#<Fencelock::Lease #{@name.inspect} fence=#{@fence}>"

    private

    # The native handle; 0 after a release, which the library refuses.
    def handle = @holding.first || 0

    def ask(function, *arguments)
      raise released_before unless @holding.first

      FFI::MemoryPointer.new(:uint64) do |error|
        raise Fencelock.taken(error) unless Native.public_send(function, handle, *arguments, error).zero?
      end
      nil
    end

    def released_before = Error.of(FencelockCalls.released_before(@name))

    def finish(function)
      number = begin_release(function) or return
      failure = @client.events.settle(number).failure
      raise failure if failure
    rescue LockLostError => e
      @loss_report&.finish(e.reason)
      raise
    rescue ThreadError
      raise unless @holding.first

      # A handler of Signal.trap can't lock a mutex.
      Thread.new { release }
      nil
    end

    # Begins a release. Returns the number of the call that an event will answer; nil if nothing is left to wait for.
    def begin_release(function)
      # An exception from outside must not come between the release and its record.
      Thread.handle_interrupt(UNINTERRUPTED) do
        raise released_before unless @holding.first

        # This line comes before the handle is taken. If it raises, the lease is still held.
        number = @client.events.number
        handle = @holding.pop or raise released_before
        # To run the finalizer would cost more than all else here.
        ObjectSpace.undefine_finalizer(self) unless frozen?
        @client.events.forget(@watch) if @watch
        @loss_report&.finish(nil)
        results = Native.results
        status = Native.public_send(function, handle, 1, number, results.done, results.error)
        @lost_reason = Fencelock.loss(Native.ask(:fencelock_lease_lost_reason, handle, :int32)) unless status.zero?
        Native.fencelock_lease_free(handle)
        raise Fencelock.taken(results.error) unless status.zero?

        results.done.read_int32.zero? ? number : nil
      end
    end
  end

  at_exit do
    # After this block, Ruby ends by the same signal, and the library gets no chance to release the locks.
    ObjectSpace.each_object(Client, &:close) if $ERROR_INFO.is_a?(SignalException)
    @ending = true
  end

  # @api private
  def self.ending? = @ending
end
