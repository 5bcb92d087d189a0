# frozen_string_literal: true

module Fencelock
  # One grant of a {Lock}, from its acquire until it is released or lost. By default it is renewed in the background.
  #
  # A lease can be lost while it is in use, for example if the server is unreachable for longer than the TTL. Call
  # {#check} before each step or register {#on_lost}, and pass {#fence} to the resource so that it rejects late writes.
  #
  # Release every lease, or use {Lock#synchronize}. If a forgotten lease is garbage-collected, a warning names the
  # lock. The lease stays renewed until its client closes, as the program may still be working under it. But the lease
  # of a waiting `acquire` is left to expire once its Rails request or job has ended, or its own client waits for it.
  #
  # @example
  #   lease = client.lock("invoice-17").acquire
  #   begin
  #     lease.on_lost { |reason| warn "lost the lock: #{reason}" }
  #     lease.check # raises LockLostError after a loss
  #     puts "writing with fencing token #{lease.fence}"
  #   ensure
  #     lease.release
  #   end
  class Lease
    # A lease that is released inside a database transaction is *kept*: it stays held until the transaction ends. A
    # later acquire in that transaction gets the same lease again, which is a *loan*. `is_kept` tells whether the lease
    # is kept now, and `loans` counts the loans. They are in an object of their own, as a program may freeze the lease.
    # `run` is the Run that has acquired the lease, which the finalizer needs.
    # `taken_at` and `has_failed` describe the latest acquire or loan.
    Custody = Struct.new(:is_kept, :loans, :taken_at, :has_failed, :run)
    private_constant :Custody

    # The lock's name, without the client's prefix.
    def name = @lock.name

    # The fencing token, which is larger than that of every earlier lease of this lock, and below 2^53. Pass it to the
    # resource with each write, and have the resource reject a token that is smaller than one it has seen.
    attr_reader :fence
    # How many seconds the acquire spent in the queue; 0 if its first attempt got the lock.
    attr_reader :waited

    # @api private
    def initialize(client, lock, handle, fence)
      @client = client
      @lock = lock
      # The finalizer shares this array, as it must not refer to the lease itself.
      @handle_box = [handle]
      @custody = Custody.new(false, 0, Transactions::Usage.now, false)
      @fence = fence
      @waited = Native.query(:fencelock_lease_waited_us, handle) / 1e6
      @loss_callbacks = nil
      @loss_report = nil
      ObjectSpace.define_finalizer(self, self.class.finalizer(@handle_box, @custody, lock.renewing_client))
    end

    # @api private
    def self.finalizer(handle_box, custody, renewing_client)
      proc do
        # At exit, Ruby finalizes every lease, and no warning is due.
        if (handle = handle_box.pop) && !Fencelock.ending?
          renewing_client&.keep_until_closed if Native.query(:fencelock_lease_is_held, handle, :int32) != 0
          Native.fencelock_lease_forget(handle, nil)
          custody.run ? custody.run.take_forgotten(handle) : Native.fencelock_lease_free(handle)
        end
      end
    end

    # Notes that the caller's run of Rails' executor has acquired the lease, if there is one.
    # @api private
    def note_run = (@custody.run = Run.current)&.add(@handle_box)

    # How many replicas had the lock when it was granted; 0 without `min_replicas`.
    def replicas = Native.query(:fencelock_lease_replicas, handle, :uint32)

    # This holder's slot of a lock with `slots`, counted from 0. No other holder has the same slot.
    def slot = Native.query(:fencelock_lease_slot, handle, :uint32)

    # Whether the lease is held at this moment. It sends no request to the server.
    def held? = Native.query(:fencelock_lease_is_held, handle, :int32) != 0

    # How many seconds the lease would last without another renewal; 0 if it is not held.
    def remaining = Native.query(:fencelock_lease_remaining_ms, handle) / 1000.0

    # The reason of the loss, as {Error#reason}; nil if the lease is not lost.
    def lost_reason = @lost_reason || Fencelock.loss(Native.query(:fencelock_lease_lost_reason, handle, :int32))

    # Raises unless the lease is held. It sends no request, so it is cheap to call before each step of the work.
    #
    # Raises {LockLostError} if the lease was lost, and {NotHeldError} if it was released.
    def check = call_native(:fencelock_lease_check)

    # Renews the lease now, for its full TTL. Background renewal is not affected.
    #
    # Raises {LockLostError} if the server refused the renewal, and {UnavailableError} if the server could not be
    # reached. The lease is then still held until its deadline.
    def renew = call_native(:fencelock_lease_renew)

    # Calls the block once with the reason when the lease is lost, before another client can get the lock. The block
    # runs on another thread. After a release, it is never called. It keeps the lease from being garbage-collected.
    def on_lost(&block)
      (@loss_callbacks ||= []) << block
      return self if @watch

      @watch = @client.events.number
      @client.events.on_lost(@watch, self)
      FFI::MemoryPointer.new(:uint64) do |error|
        raise Fencelock.take_error(error) unless Native.fencelock_lease_watch(handle, @watch, error).zero?
      end
      self
    end

    # Ends the lease in this process, and returns a text by which another process takes it over: {Client#adopt}. The
    # text is a secret. The lock stays taken in between, for `keep` seconds at most: 0.05 to 86400, and never less than
    # the TTL, which is the default. Afterwards the end of {Lock#synchronize} does nothing, and no loss is reported.
    #
    # Raises as {#check} does. Raises {InvalidArgumentError} for `keep`, and {UnsupportedError} on ZooKeeper and with
    # `shared`, `slots`, `linger` or {Client#once}, or if a transaction keeps the lease: it is still held then. After
    # {UnavailableError}, the lock is released in the background. Timeout and Thread#raise wait for the server's
    # response, and then lose the text.
    def detach(keep: nil)
      keep = keep ? [Fencelock.millis(:keep, keep), 1].max : 0
      Thread.handle_interrupt(UNINTERRUPTED) do
        number = @client.events.number
        # The handle stays, as the library knows how the scope of a detached lease ends.
        text = Native.output(:fencelock_begin_detach, live_handle, keep, number)
        stop_watching
        failure = @client.events.await_call(number).failure
        raise failure if failure

        Native.buffer_bytes(text).force_encoding(Encoding::UTF_8)
      ensure
        Native.fencelock_buffer_free(text) if text
      end
    end

    # Returns the lease of the next lock that was acquired together with this one.
    # @api private
    def next(lock)
      other = Native.query(:fencelock_lease_next, handle)
      lease = Lease.new(@client, lock, other, Native.query(:fencelock_lease_fence, other))
      lease.report_loss { @loss_report.sibling } if @loss_report
      lease
    end

    # Attaches the LossReport that the block returns to this lease.
    # @api private
    def report_loss
      Thread.handle_interrupt(UNINTERRUPTED) do
        @loss_report = yield(@client.events).tap { |report| report.watch(handle, name, @fence) }
      end
    end

    # Whether the job had already finished for the tick of this lease.
    # @api private
    def done? = Native.query(:fencelock_lease_is_done, handle, :int32) != 0

    # Records that the job of this lease is done.
    # @api private
    def mark_done = call_native(:fencelock_lease_mark_done)

    # Ends the lease, and leaves the lock taken until it expires, even if the process ends. Returns the owner token.
    # @api private
    def abandon_to_token
      token = FFI::MemoryPointer.new(:char, 32)
      call_native(:fencelock_lease_owner_token, token)
      call_native(:fencelock_lease_abandon)
      token.read_string
    ensure
      release_nowait
    end

    # Ends the lease, and leaves the lock taken for at least this many seconds. Raises as {#renew} does.
    # @api private
    def abandon_for(seconds)
      call_native(:fencelock_lease_abandon_for, Fencelock.millis(:seconds, seconds))
    ensure
      release_nowait
    end

    # @api private
    def lost(reason)
      # New threads inherit the event thread's mask, which defers interrupts. The callbacks must be interruptible.
      @loss_callbacks.each do |block|
        Thread.new { Thread.handle_interrupt(Object => :immediate) { block.call(reason) } }
      end
    end

    # Releases the lock. The first waiter gets it at once. If the caller's transaction of Active Record was used under
    # the lock, it keeps the lease until it ends, unless the lock has `until_commit` off.
    #
    # Raises {LockLostError} if the lease was lost before, and {NotHeldError} if it was released before. Raises
    # {UnavailableError} if the server did not confirm the release, which is retried in the background.
    #
    # In a handler of Signal.trap, it does not wait for the server, and raises none of these.
    def release = finish(:fencelock_release_or_begin)

    # Ends the lease's scope: releases the lease unless the block has, and raises only a loss. It does not wait if the
    # lock has `confirm_release` off.
    # @api private
    def leave = Fencelock.ending_scope { finish(:fencelock_leave_or_begin) }

    # Raises the loss of a lease that was not released. It sends no request.
    # @api private
    def raise_loss = (check if @handle_box.first && lost_reason)

    # Releases the lock without waiting for the server's response. It does nothing if the lease was released.
    # @api private
    def release_nowait
      Thread.handle_interrupt(UNINTERRUPTED) { free unless kept? || keep } if @handle_box.first
    end

    # Asks the caller's transactions to keep the lease, in place of its release. Returns whether one keeps it. A lease
    # that was lent goes back to its transaction, even if another thread releases it.
    # @api private
    def keep(transactions = Transactions.current)
      return false unless (transactions || loans.positive?) && @handle_box.first

      Thread.handle_interrupt(UNINTERRUPTED) { @custody.is_kept = (transactions || Transactions.new).keep(self) }
    end

    # Whether the program's last release has left the lease to a transaction.
    # @api private
    def kept? = @custody.is_kept

    # Notes that a transaction has handed the lease to the program again. Returns the lease.
    # @api private
    def lend
      @custody.is_kept = false
      @custody.loans += 1
      @custody.taken_at = Transactions::Usage.now
      @custody.has_failed = false
      self
    end

    # When the program has last acquired the lease, by the clock of {Transactions::Usage}.
    # @api private
    def taken_at = @custody.taken_at

    # @api private
    def until_commit? = @lock.options.until_commit?

    # Notes that the lease's block has raised.
    # @api private
    def note_failure = @custody.has_failed = true

    # @api private
    def failed? = @custody.has_failed

    # How often a transaction has lent the lease to a later acquire. A block such as that of {Lock#synchronize} notes
    # the count at its start. If the count has changed at its end, the lease belongs to a later acquire.
    # @api private
    def loans = @custody.loans

    # Whether the program has left the lease to a transaction since {#loans} had this value.
    # @api private
    def kept_since?(earlier_loans) = kept? || loans != earlier_loans

    # Frees the handle, which releases the lock even inside a transaction. It does nothing if the handle was freed. For
    # a member of a LeaseSet, `found_loss` is the reason if the set's release has found this lease lost.
    # @api private
    def free(found_loss = nil)
      return unless @handle_box.first

      Thread.handle_interrupt(UNINTERRUPTED) do
        handle = @handle_box.pop or return
        reason = Fencelock.loss(Native.query(:fencelock_lease_lost_reason, handle, :int32)) || found_loss
        Native.fencelock_lease_free(handle)
        ObjectSpace.undefine_finalizer(self) unless frozen?
        @lost_reason = reason if reason && !frozen?
        stop_watching(reason)
      end
    end

    # Whether the program has released or detached the lease.
    # @api private
    def ended? = !held? && !(@handle_box.first && lost_reason)

    # Calls the block once the lease has {#ended?}. It replaces an earlier block.
    # @api private
    def on_end(&block)
      @end_callback = [block]
      @end_callback.pop&.call if ended?
    end

    def inspect = Passwords.hide("#<Fencelock::Lease #{name.inspect} fence=#{@fence}>")

    # @api private
    def events = @client.events

    # The native handle; 0 after a release, which the library refuses.
    # @api private
    def handle = @handle_box.first || 0

    # The native handle. Raises {NotHeldError} after a release.
    # @api private
    def live_handle = @handle_box.first || raise(released_before)

    private

    def call_native(function, *arguments) = Native.checked(function, live_handle, *arguments)

    def stop_watching(unreported_loss = nil)
      @client.events.forget(@watch) if @watch
      @loss_report&.finish(unreported_loss)
      @end_callback&.pop&.call
    end

    def released_before = Error.of(FencelockCalls.released_before(name))

    def finish(function)
      raise released_before if kept?
      return if keep

      call = begin_release(function) or return
      failure = @client.events.await(call).failure
      raise failure if failure
    rescue LockLostError => e
      @loss_report&.finish(e.reason)
      raise
    rescue ThreadError
      raise unless @handle_box.first

      # A Signal.trap handler can't lock a mutex, so another thread releases the lock.
      Thread.new { release }
      nil
    end

    # Starts a release. Returns the call to wait for, or nil if the release is already complete.
    def begin_release(function)
      # An asynchronous exception must not arrive between taking the handle and freeing it.
      Thread.handle_interrupt(UNINTERRUPTED) do
        raise released_before unless @handle_box.first

        # This may raise ThreadError, so it comes before the handle is taken: the lease is then still held.
        number = @client.events.number
        handle = @handle_box.pop or raise released_before
        # Running the finalizer later would cost more than the rest of the release.
        ObjectSpace.undefine_finalizer(self) unless frozen?
        stop_watching
        results = Native.results
        status = Native.public_send(function, handle, 1, number, results.done, results.error)
        @lost_reason = Fencelock.loss(Native.query(:fencelock_lease_lost_reason, handle, :int32)) unless status.zero?
        Native.fencelock_lease_free(handle)
        raise Fencelock.take_error(results.error) unless status.zero?

        @client.events.claim(number) if results.done.read_int32.zero?
      end
    end
  end

  at_exit { @ending = true }

  # The finalizer of an object that is never collected runs at exit, when all other threads have ended. The C library's
  # own exit handler is too late: it doesn't run after a fatal signal, and it runs after Ruby's VM is destroyed. While
  # it waits for the server, the end of a cached native thread would crash in FFI's clean-up.
  # This releases no lease that is still held: Ruby flushes its files only after the finalizers.
  ObjectSpace.define_finalizer(@exit_guard = Object.new, proc { FencelockCalls.close_at_end })

  # @api private
  def self.ending? = @ending
end
