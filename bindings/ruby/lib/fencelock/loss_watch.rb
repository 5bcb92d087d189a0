# frozen_string_literal: true

module Fencelock
  # Calls a block for each loss in a set. One thread makes the calls, as a restart of the server can lose 10,000 leases.
  # @api private
  class LossWatch
    def initialize(lease_set, block)
      # This reference keeps the leases from being garbage-collected.
      @lease_set = lease_set
      @block = block
      @mutex = Mutex.new
      @pending = []
    end

    # Called on the event thread, which the block must not delay.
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
      # A lambda or a method that was written for a single lease refuses a second argument.
      @block.arity == 1 ? @block.call(reason) : @block.call(reason, name)
    rescue StandardError => e
      Fencelock.logger.warn(Passwords.hide("the on_lost block of lock #{name.inspect} failed: #{e.inspect}"))
    end
  end
  private_constant :LossWatch
end
