# frozen_string_literal: true

module Fencelock
  # A lock's options, and their copy in the C library. Making that copy takes about as long as an acquire, so locks with
  # equal options share one.
  # @api private
  class Options
    # The cache is emptied at this size, as options such as a label may differ for every lock.
    MAX_SHARED = 256
    # The options of the C library that only the gem itself sets.
    INTERNAL = %i[campaign drop_in].freeze

    @shared = {}

    # Returns the options for the keyword arguments of {Client#lock}. Their handle must not be changed.
    def self.shared(arguments)
      # This needs no mutex: two threads that miss at once only make equal options.
      @shared[arguments] || begin
        @shared.clear if @shared.size >= MAX_SHARED
        # The strings are copied, as the caller may change them while other locks use these options.
        copy = arguments.transform_values { |value| value.is_a?(String) ? value.dup : value }
        @shared[copy] = new(record(**copy))
      end
    end

    def self.record(ttl: nil, max_hold: nil, linger: nil, group: nil, **others)
      internal = others.keys & INTERNAL
      raise ArgumentError, "unknown keyword: #{internal.first.inspect}" if internal.any?

      times = {ttl:, max_hold:, linger:}.compact.to_h { |option, time| [option, Fencelock.millis(option, time)] }
      FencelockCalls::LockOptions.new(**times, group: group&.to_s, **others)
    end
    private_class_method :record

    def self.finalizer(handle) = proc { Native.fencelock_options_free(handle) }

    attr_reader :handle

    def initialize(record, handle = Fencelock.call_uniffi { FencelockCalls.keep_options(record) })
      @record = record
      @handle = handle
      ObjectSpace.define_finalizer(self, self.class.finalizer(@handle))
    end

    def group = @record.group

    # Whether a lock with these options can be granted while it has holders whose options are `others`: a reader among
    # readers, or a semaphore with a free slot.
    def fit_beside?(others)
      return others.all?(&:shared?) if shared?

      others.size < slots && others.all? { |other| other.slots == slots }
    end

    def renew? = @record.renew

    def until_commit? = @record.until_commit

    def shared? = @record.shared

    def slots = @record.slots || 1

    # Returns a copy that no other lock shares. The block sets more options, given its handle and an error pointer.
    def configured
      copy = Options.new(@record, Native.output(:fencelock_options_copy, @handle))
      yield copy.handle, Native.results.error
      copy
    end
  end
  private_constant :Options
end
