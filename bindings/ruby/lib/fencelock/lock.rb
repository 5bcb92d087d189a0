# frozen_string_literal: true

module Fencelock
  # A lock's name and options. {Client#lock} makes it. Keep one, and acquire it as often as needed.
  #
  # Locks are not reentrant: a thread that holds the lock already waits for itself.
  class Lock
    # The lock's name, without the client's prefix.
    attr_reader :name

    # @api private
    def initialize(client, name, options)
      @client = client
      @name = Fencelock.utf8(name)
      @described = options
      @options = Fencelock.calling { FencelockCalls.keep_options(options) }
      kept = @options
      ObjectSpace.define_finalizer(self, self.class.free(kept))
    end

    # Joins this lock with others. Its lease has theirs ({Lease#next}).
    # @api private
    def together(others)
      Lock.new(@client, @name, @described).complete do |options, error|
        others.each { |other| other.add_to(options, error) }
      end
    end

    # Makes the lock of a job that runs once for each tick. A finished job is remembered for `keep` ms.
    # @api private
    def once(tick, keep)
      Lock.new(@client, @name, @described).complete do |options, error|
        status = Native.fencelock_options_set_once(options, tick, tick.bytesize, keep, error)
        raise Fencelock.taken(error) unless status.zero?
      end
    end

    # Makes a lock whose acquire takes the place of the {Holder} with this id, if that one still holds the lock. No
    # newcomer gets in between. Nil replaces no holder.
    # @api private
    def replacing(holder_id)
      return self unless holder_id

      Lock.new(@client, @name, @described).complete do |options, error|
        status = Native.fencelock_options_set_replaces(options, holder_id, holder_id.bytesize, error)
        raise Fencelock.taken(error) unless status.zero?
      end
    end

    # @api private
    def self.free(options) = proc { Native.fencelock_options_free(options) }

    # Acquires the lock, runs the block with the {Lease}, and always releases the lock. Returns the block's result.
    #
    # `timeout` is the longest wait in the queue, in seconds. Nil sets no limit, and 0 makes one attempt. Timeout,
    # Thread#raise and Thread#kill end the wait, and leave the queue.
    #
    # Raises {AcquireTimeoutError}, {UnavailableError}, {DeniedError}, {ClosedError} or {InvalidArgumentError} without
    # running the block. Raises {LockLostError} after the block if the lease was lost meanwhile.
    def synchronize(timeout: nil)
      taken = []
      take(taken, timeout)
      result = yield taken.first
      release(taken.first)
      result
    ensure
      # After a release, this does nothing. Otherwise an exception is on its way, which counts more than a loss.
      taken&.first&.give_back
    end

    # Acquires the lock, waits in the queue if it is taken, and returns a {Lease} that the caller must release.
    # {#synchronize} always releases, even if an exception from outside arrives right after the grant.
    #
    # `timeout` and the errors are those of {#synchronize}.
    def acquire(timeout: nil)
      raise ArgumentError, "acquire takes no block; use synchronize, which also releases the lock" if block_given?

      taken = []
      take(taken, timeout)
      taken.pop
    ensure
      taken&.first&.give_back
    end

    # Acquires the lock if it is free at this moment. Returns nil if another client holds it or waits for it.
    def try_acquire(&)
      acquire(timeout: 0, &)
    rescue AcquireTimeoutError
      nil
    end

    def inspect = "#<Fencelock::Lock #{@name.inspect}>"

    protected

    # Sets more options in the C library, by the options' handle.
    # @api private
    def complete
      yield @options, Native.results.error
      self
    end

    # @api private
    def add_to(options, error)
      status = Native.fencelock_options_add_lock(options, @client.handle, @name, @name.bytesize, @options, error)
      raise Fencelock.taken(error) unless status.zero?
    end

    private

    def release(lease)
      lease.leave
    rescue UnavailableError
      # A release without confirmation is no reason to do the work again.
    end

    # Puts the lease into `taken`, where the caller finds and releases it. An exception from outside may arrive at any
    # moment.
    def take(taken, timeout)
      return take_unseen(taken, timeout) unless Spans.wanted?

      acquire = lambda do
        take_unseen(taken, timeout)
        taken.first
      end
      Spans.around(@name, @described.group, millis(timeout).positive?, acquire)
    end

    def take_unseen(taken, timeout)
      waiting = []
      begin_acquire(taken, waiting, timeout)
      return if waiting.empty?

      call = @client.events.call(waiting.first).wait
      raise call.failure if call.failure
    ensure
      Thread.handle_interrupt(UNINTERRUPTED) { decide(taken, *waiting) } if waiting&.any?
    end

    # Puts the lease into `taken` if the lock was free. Otherwise puts two numbers into `waiting`: that of the call that
    # an event will answer, and the handle that cancels the call.
    def begin_acquire(taken, waiting, timeout)
      Thread.handle_interrupt(UNINTERRUPTED) do
        results = Native.results
        outcome = results.outcome
        number = @client.events.number
        status = Native.fencelock_acquire_or_begin(
          @client.handle, @name, @name.bytesize, millis(timeout), @options, 1, number, outcome, results.error
        )
        raise Fencelock.taken(results.error) unless status.zero?

        if (lease = outcome[:lease]).zero?
          waiting.push(number, outcome[:cancel])
        else
          taken << Lease.new(@client, @name, lease, outcome[:fence], 0.0)
        end
      end
    end

    # Ends a wait, unless it has an outcome. The outcome is there at once.
    def decide(taken, number, cancel)
      Native.fencelock_cancel_fire(cancel, nil)
      Native.fencelock_cancel_free(cancel)
      call = @client.events.settle(number)
      taken << Lease.new(@client, @name, call.lease, call.fence) unless call.lease.zero?
    end

    def millis(timeout)
      timeout.nil? || timeout == Float::INFINITY ? Native::FOREVER : Fencelock.millis(:timeout, timeout)
    end
  end
end
