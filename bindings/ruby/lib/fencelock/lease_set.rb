# frozen_string_literal: true

module Fencelock
  # Wraps the C library's handle for several leases, the *members*, which are checked and released as one. It is
  # separate from {Leases}, as a program may copy or freeze that array.
  #
  # The handle outlives the release, so that it still knows the first loss. Freeing it releases nothing.
  # @api private
  class LeaseSet
    attr_reader :members, :handle

    def self.finalizer(handle) = proc { Native.fencelock_lease_free(handle) unless Fencelock.ending? }

    def initialize(members)
      @members = members.dup.freeze
      # The first lease's client reports the release and the losses of all members.
      @events = members.first.events
      @loans = members.map(&:loans)
      @watches = []
      @handle = Native.output(:fencelock_lease_join, members.map(&:live_handle).pack("Q*"), members.size)
      ObjectSpace.define_finalizer(self, self.class.finalizer(@handle))
    end

    def live_handle = @handle

    def name = @members.first.name

    def fence = @members.first.fence

    def held? = Native.query(:fencelock_lease_is_held, @handle, :int32) != 0

    def remaining = Native.query(:fencelock_lease_remaining_ms, @handle) / 1000.0

    def lost_reason = Fencelock.loss(Native.query(:fencelock_lease_lost_reason, @handle, :int32))

    def check = Native.checked(:fencelock_lease_check, @handle)

    def raise_loss = (check if lost_reason)

    def note_failure = @members.each(&:note_failure)

    def watch(block)
      Thread.handle_interrupt(UNINTERRUPTED) do
        number = @events.number
        @events.on_each_lost(number, LossWatch.new(self, block))
        @watches << number
        Native.checked(:fencelock_lease_watch_each, @handle, number)
        stop_watching_after(0)
      end
    end

    def release = finish(:fencelock_release_or_begin)

    def leave = Fencelock.ending_scope { finish(:fencelock_leave_or_begin) }

    def release_nowait
      Thread.handle_interrupt(UNINTERRUPTED) { @has_begun_release ? free : unkept&.free }
    end

    # Releases the leases even inside a transaction, and waits for the server.
    def release_now = send_release(:fencelock_release_or_begin)

    # Releases the leases even inside a transaction, and does not wait.
    def free
      Thread.handle_interrupt(UNINTERRUPTED) do
        Native.fencelock_release_nowait(@handle, nil) unless @has_begun_release
        free_members
      end
    end

    protected

    def send_release(function)
      call = begin_release(function)
      failure = call && @events.await(call).failure
      raise failure if failure
    ensure
      # Free the members only after the response, so that each learns of a loss that the release has found.
      Thread.handle_interrupt(UNINTERRUPTED) { free_members } if @has_begun_release
    end

    private

    # Ends the loss watches once the program has released every member from `index` on, one by one. Otherwise the
    # watches would keep the set from being garbage-collected.
    def stop_watching_after(index)
      index += 1 while @members[index]&.ended?
      return stop_watching if index == @members.size

      @members[index].on_end { stop_watching_after(index + 1) }
    end

    def stop_watching
      while (number = @watches.pop)
        @events.forget(number)
      end
    end

    def finish(function)
      was_released = @members.each_index.all? { |index| kept?(index) || @members[index].handle.zero? }
      rest = unkept
      rest&.send_release(function)
      return if equal?(rest)

      raise_loss unless was_released && function == :fencelock_leave_or_begin
      raise Error.of(FencelockCalls.released_before(name)) if was_released
    rescue ThreadError
      raise if @has_begun_release

      # A Signal.trap handler can't lock a mutex, so another thread releases the locks.
      Thread.new { release }
      nil
    end

    # Asks the caller's database transactions to keep the members until they end. Returns the set that is left to
    # release now: this one if no member is kept, a new one with the other members, or nil if there are none.
    def unkept
      transactions = Transactions.current
      rest = @members.reject.with_index { |member, index| kept?(index) || member.keep(transactions) }
      return self if rest.size == @members.size

      stop_watching
      rest.reject! { |member| member.handle.zero? }
      LeaseSet.new(rest) if rest.any?
    end

    def kept?(index) = @members[index].kept_since?(@loans[index])

    # Starts the release of all members. Returns the call to wait for, or nil if the release is already complete.
    def begin_release(function)
      Thread.handle_interrupt(UNINTERRUPTED) do
        # `@events.number` locks a mutex, which raises ThreadError in a Signal.trap handler. So it comes before any
        # change of state: the leases are then still held, and `finish` can release them on another thread.
        number = @events.number
        @has_begun_release = true
        stop_watching
        results = Native.results
        status = Native.public_send(function, @handle, 1, number, results.done, results.error)
        raise Fencelock.take_error(results.error) unless status.zero?

        @events.claim(number) if results.done.read_int32.zero?
      end
    end

    # Frees the handles and the callbacks of the members. It sends nothing, as the set's release has ended them.
    def free_members
      stop_watching
      return if @members.all? { |member| member.handle.zero? }

      losses = lost_reason ? losses_by_name : {}
      @members.each { |member| member.free(losses.delete(member.name)) }
    end

    # Returns the reason of each loss by the lock's name. A loss that the release has found is known only to the set's
    # handle, not to the member's. A new watch reports all earlier losses, so this starts one and collects them.
    def losses_by_name
      losses = {}
      number = @events.number
      @events.on_each_lost(number, ->(reason, name) { losses[name] = reason })
      Native.fencelock_lease_watch_each(@handle, number, nil)
      @events.dispatch_events
      @events.forget(number)
      losses
    end
  end
  private_constant :LeaseSet
end
