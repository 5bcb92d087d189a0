# frozen_string_literal: true

module Fencelock
  # The leases of {Locks}: an array in the order of the locks, which is checked, watched and released as one {Lease} is.
  #
  # Each lease has its own fencing token, and can be released alone. The methods below then cover the others. They
  # always refer to the leases of the acquire, even after a change of the array.
  #
  # @example
  #   client.lock_all("item-1", "item-2").with_locks(timeout: 5) do |leases|
  #     leases.on_lost { |reason, name| warn "lost #{name}: #{reason}" }
  #     leases.check # raises LockLostError after any loss
  #     puts "writing with fencing token #{leases.first.fence}"
  #   end
  class Leases < Array
    # @api private
    attr_reader :lease_set

    # @api private
    def initialize(lease_set)
      super(lease_set.members)
      @lease_set = lease_set
    end

    # Whether {#check} succeeds at this moment.
    def held? = @lease_set.held?

    # How many seconds all leases would last without another renewal; 0 unless {#held?}.
    def remaining = @lease_set.remaining

    # The reason of the first loss, as {Error#reason}; nil if no lease was lost.
    def lost_reason = @lease_set.lost_reason

    # Raises unless every lease that was not released is held. It sends no request, and is cheap for any size.
    #
    # Raises {LockLostError} for the first loss, even if that lease was released since, and {NotHeldError} if all leases
    # were released.
    def check = @lease_set.check

    # Calls the block for each loss, also an earlier one, with the reason and the lock's name. The calls run one after
    # another, on another thread. After {#release}, no loss is reported. Until then, the block keeps the leases from
    # being garbage-collected.
    def on_lost(&block)
      raise ArgumentError, "on_lost needs a block that handles the loss" unless block

      @lease_set.watch(block)
      self
    end

    # Releases the leases that are left, together. One failed release stops no other.
    #
    # Raises {LockLostError} for the first loss, and {NotHeldError} if no lease was left. The other errors, and the call
    # in a handler of Signal.trap, are as in {Lease#release}.
    def release = @lease_set.release
  end
end
