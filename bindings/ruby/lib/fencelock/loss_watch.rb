# frozen_string_literal: true

module Fencelock
  # Calls the block of {Leases#on_lost} for each lease that is lost. One thread makes the calls in turn, as a restart of
  # the server can lose 10,000 leases at once.
  # @api private
  class LossWatch
    def initialize(lease_set, block)
      # This reference keeps the leases from being garbage-collected.
      @lease_set = lease_set
      @block = block
      @mutex = Mutex.new
      @pending = []
    end

    # Queues a loss for the block. The event thread calls this, and must not be delayed, so another thread runs the
    # block.
    def call(reason, name)
      @mutex.synchronize do
        @pending << [reason, name]
        # New threads inherit the event thread's mask, which defers interrupts. The block must be interruptible.
        @thread = Thread.new { Thread.handle_interrupt(Object => :immediate) { deliver } } unless @thread&.alive?
      end
    end

    private

    def deliver
      while (loss = @mutex.synchronize { @pending.shift || (@thread = nil) })
        call_block(*loss)
      end
    end

    def call_block(reason, name)
      # Pass only the reason to a block with one parameter. A lambda or a method would refuse a second argument.
      @block.arity == 1 ? @block.call(reason) : @block.call(reason, name)
    rescue StandardError => e
      Fencelock.logger.warn(Passwords.hide("the on_lost block of lock #{name.inspect} failed: #{e.inspect}"))
    end
  end
  private_constant :LossWatch
end
