# frozen_string_literal: true

module Fencelock
  # A lock's name and options, from {Client#lock}. Acquiring it gives a {Lease}. Waiters get the lock in the order of
  # their arrival. All threads can share one `Lock`, and acquire it as often as needed.
  #
  # Locks are not reentrant. Inside a block of {#synchronize}, a wait for the same lock raises {WouldDeadlockError}.
  # So does a wait in another fiber of that thread, as in Enumerator#next, unless a scheduler runs the waiting fiber.
  #
  # @example
  #   lock = client.lock("invoice-17", ttl: 30)
  #   begin
  #     lock.synchronize(timeout: 5) { |lease| puts "writing with fencing token #{lease.fence}" }
  #   rescue Fencelock::AcquireTimeoutError
  #     puts "another client still holds the lock"
  #   end
  class Lock
    # Passed in place of a timeout by `try_acquire`. Unlike a timeout of 0, it sends no request for the holder's name.
    # @api private
    TRY = Object.new.freeze

    # The lock's name, without the client's prefix.
    attr_reader :name

    # @api private
    attr_reader :options

    # @api private
    def initialize(client, name, options, tick = nil)
      @client = client
      @name = name
      @options = options
      @tick = tick
    end

    # A value that is equal for locks that exclude each other. It includes the tick of {Client#once}, as each tick has a
    # lock of its own.
    # @api private
    def key = [@client.store.id, @name, @tick]

    # The client that renews this lock's leases; nil without renewal.
    # @api private
    def renewing_client = (@client if @options.renew?)

    # Returns a lock whose acquire also acquires the others. {Lease#next} returns their leases.
    # @api private
    def combined_with(others)
      configured do |options, error|
        others.each { |other| other.add_to(options, error) }
      end
    end

    # Makes the lock of a job that runs once for each tick. A finished job is remembered for `keep` ms.
    # @api private
    def once(tick, keep)
      configured(tick) do |options, error|
        status = Native.fencelock_options_set_once(options, tick, tick.bytesize, keep, error)
        raise Fencelock.take_error(error) unless status.zero?
      end
    end

    # Makes the lock of a job that runs once in each `period` of ms.
    # @api private
    def every(period)
      configured { |options| Native.checked(:fencelock_options_set_every_ms, options, period) }
    end

    # Returns a lock whose acquire replaces the {Holder} with this id, if that one still holds the lock. No other client
    # can get the lock in between. Nil replaces no holder.
    # @api private
    def replacing(holder_id)
      return self unless holder_id

      configured do |options, error|
        status = Native.fencelock_options_set_replaces(options, holder_id, holder_id.bytesize, error)
        raise Fencelock.take_error(error) unless status.zero?
      end
    end

    # Returns a lock whose acquire takes over the lease that was detached as this text.
    # @api private
    def adopting(text)
      configured { |options| Native.checked(:fencelock_options_set_adopt, options, text, text.bytesize) }
    end

    # Makes a lock whose waiters have the timing of a library that retries every `interval_ms`. Its timeout only limits
    # the wait for a taken lock, and never cuts the first attempt short.
    # @api private
    def retrying_every(interval_ms)
      configured { |options| Native.checked(:fencelock_options_set, options, "poll_interval", interval_ms, nil, 0) }
    end

    # Makes the lock of a drop-in for another library. A server that can't keep a lock causes only a warning, and no
    # transaction keeps the lease.
    # @api private
    def for_drop_in = with_flag("drop_in")

    # Makes the lock of an election, whose wait has no default timeout inside a transaction.
    # @api private
    def for_campaign = with_flag("campaign")

    # Acquires the lock, runs the block with the {Lease}, and always releases the lock. Returns the block's result.
    #
    # `timeout` is the longest wait in the queue, in seconds. Nil sets no limit, and 0 makes one attempt. Timeout,
    # Thread#raise and Thread#kill end the wait, and leave the queue. A recovery pause of Redis can add up to 1.2 s to
    # the timeout, once.
    #
    # Inside a transaction of Active Record, nil is a timeout of 20 s. If the block uses the transaction, the lock stays
    # held until its end, and for the `after_commit` callbacks that would have run inside the block without it. The same
    # transaction gets the same lease again at once, or a {WouldDeadlockError} if that lease can't serve the request.
    # Its commit raises {LockLostError} if the lease has ended. Every acquire clears the query cache.
    #
    # Raises {AcquireTimeoutError}, {WouldDeadlockError}, {UnavailableError}, {DeniedError}, {ClosedError} or
    # {InvalidArgumentError} without running the block. Raises {LockLostError} after the block if the lease was lost
    # meanwhile. Any other failure of the release is only logged.
    def synchronize(timeout: nil)
      leases = []
      acquire_into(leases, timeout)
      result = Fencelock.checking_early_exit(leases) do
        loans = leases.first.loans
        Scopes.inside([self], leases) { yield leases.first }
      ensure
        # If the block has released the lease inside a transaction, the lease may belong to a later acquire by now.
        leases.clear if loans && leases.first.kept_since?(loans)
      end
      leases.first&.leave
      result
    ensure
      # This only releases if the block was left early. It raises nothing, so that a loss can't hide the block's error.
      leases&.first&.release_nowait
    end

    # Acquires the lock, waits in the queue if it is taken, and returns a {Lease} that the caller must release.
    # Prefer {#synchronize}, which releases even if an asynchronous exception arrives right after the grant.
    #
    # `timeout` and the errors are those of {#synchronize}.
    def acquire(timeout: nil, &block) = acquire_lease(timeout, &block)

    # Acquires the lock if it is free at this moment. Returns nil if another client holds it or waits for it.
    def try_acquire(&)
      acquire_lease(TRY, &)
    rescue AcquireTimeoutError
      nil
    end

    def inspect = Passwords.hide("#<Fencelock::Lock #{@name.inspect}>")

    # Acquires the lock, and appends the lease to `leases`. A return value could be lost to an asynchronous exception,
    # but the caller's `ensure` always finds the array.
    # @api private
    def acquire_into(leases, timeout)
      Scopes.refuse_nested([self], timeout)
      if (transactions = Transactions.current)
        default_timeout = borrow_into(leases, transactions)
        transactions.explaining_timeout { request_into(leases, timeout || default_timeout) } if leases.empty?
      else
        request_into(leases, timeout)
      end
      Transactions::Databases.clear_query_caches
    end

    # If the caller's transactions keep a lease of this lock from an earlier release, appends it to `leases` for reuse.
    # Returns the default timeout of a wait inside a transaction, in seconds; nil for no limit.
    # @api private
    def borrow_into(leases, transactions) = transactions.lend(leases, @client, @name, @options)

    # As {#acquire_into}, but always asks the server, and never reuses a lease that a transaction keeps.
    # @api private
    def request_into(leases, timeout)
      return acquire_untraced(leases, timeout) unless Spans.wanted?

      acquire = lambda do
        acquire_untraced(leases, timeout)
        leases.last
      end
      Spans.around(@name, @options.group, !TRY.equal?(timeout) && millis(timeout).positive?, acquire)
    end

    protected

    # @api private
    def add_to(options, error)
      status = Native.fencelock_options_add_lock(options, @client.handle, @name, @name.bytesize, @options.handle, error)
      raise Fencelock.take_error(error) unless status.zero?
    end

    private

    # Returns this lock with more options, which the block sets as in {Options#configured}.
    def configured(tick = @tick, &) = Lock.new(@client, @name, @options.configured(&), tick)

    def with_flag(flag) = configured { |options| Native.checked(:fencelock_options_set, options, flag, 1.0, nil, 0) }

    def acquire_lease(timeout)
      Fencelock.refuse_block("acquire", "use synchronize, which also releases the lock") if block_given?

      leases = []
      acquire_into(leases, timeout)
      leases.first.note_run unless TRY.equal?(timeout)
      leases.pop
    ensure
      leases&.first&.release_nowait
    end

    def acquire_untraced(leases, timeout)
      waiting = []
      begin_acquire(leases, waiting, timeout)
      until waiting.empty?
        call = @client.events.call(waiting.first).wait
        raise call.failure if call.failure

        Thread.handle_interrupt(UNINTERRUPTED) do
          number = waiting.first
          end_wait(*waiting.shift(2))
          accept(leases, waiting, number, call.lease) { Lease.new(@client, self, call.lease, call.fence) }
        end
      end
    ensure
      Thread.handle_interrupt(UNINTERRUPTED) { Native.fencelock_lease_free(end_wait(*waiting).lease) } if waiting&.any?
    end

    # Starts the acquire. Appends the lease to `leases` if the lock was free. Otherwise appends the number of the
    # pending call and its cancellation handle to `waiting`.
    def begin_acquire(leases, waiting, timeout)
      Thread.handle_interrupt(UNINTERRUPTED) do
        results = Native.results
        outcome = results.outcome
        number = @client.events.number
        status = call_acquire(timeout, number, outcome, results.error)
        raise Fencelock.take_error(results.error) unless status.zero?

        if (lease = outcome[:lease]).zero?
          waiting.push(number, outcome[:cancel])
        else
          accept(leases, waiting, number, lease) { Lease.new(@client, self, lease, outcome[:fence]) }
        end
      end
    end

    def call_acquire(timeout, number, outcome, error)
      client = @client.handle
      size = @name.bytesize
      options = @options.handle
      if TRY.equal?(timeout)
        Native.fencelock_try_acquire_or_begin(client, @name, size, options, 1, number, outcome, error)
      else
        Native.fencelock_acquire_or_begin(client, @name, size, millis(timeout), options, 1, number, outcome, error)
      end
    end

    # Appends the block's {Lease} to `leases`, unless the lease has ended while this thread waited for Ruby's global
    # lock. The engine then resumes the acquire, and `waiting` gets its call number and cancellation handle.
    def accept(leases, waiting, number, handle)
      results = Native.results
      status = Native.fencelock_accept_or_resume(handle, number, results.cancel, results.error)
      cancel = results.cancel.read_uint64
      return leases << yield if status.zero? && cancel.zero?

      Native.fencelock_lease_free(handle)
      raise Fencelock.take_error(results.error) unless status.zero?

      waiting.push(number, cancel)
    end

    # Cancels a pending acquire, unless it is complete. Returns its call, which completes promptly in either case.
    def end_wait(number, cancel)
      Native.fencelock_cancel_fire(cancel, nil)
      Native.fencelock_cancel_free(cancel)
      @client.events.await_call(number)
    end

    def millis(timeout)
      timeout.nil? || timeout == Float::INFINITY ? Native::FOREVER : Fencelock.millis(:timeout, timeout)
    end
  end
end
