# frozen_string_literal: true

module Fencelock
  # The base of every error of fencelock. The message says what happened, to which lock, and what to do.
  #
  # A test can raise each subclass as any other error, with or without a text: `raise Fencelock::LockLostError`.
  class Error < StandardError
    # The numeric code of this kind of error, which is the same in every language.
    attr_reader :code
    # The lock's name; nil for an error without a lock.
    attr_reader :lock
    # Why the lease was lost: :expired, :refused, :max_hold, :closed, :forked, :session or :failed_over;
    # nil for other errors.
    attr_reader :reason

    # @api private
    def self.of(details)
      KINDS.fetch(details.code - 1, InternalError).new(details)
    end

    # @api private
    def initialize(details = nil)
      is_from_library = details.respond_to?(:loss)
      super(is_from_library ? Passwords.hide(details.reason) : details)
      @code = is_from_library ? details.code : KINDS.index { |kind| is_a?(kind) }&.succ || 0
      @retryable = is_from_library && details.retryable
      @ambiguous = is_from_library && details.ambiguous
      return unless is_from_library

      @lock = details.lock
      @reason = LOSSES[details.loss]
    end

    # Whether the same call may succeed later.
    def retryable? = @retryable

    # Whether the server may have executed the command although no response arrived.
    def ambiguous? = @ambiguous
  end

  # Marks a {WouldDeadlockError} that ends a wait with a timeout. Without the detection, that wait would have timed out.
  # @api private
  module InPlaceOfTimeout
    def holder = nil
  end
  private_constant :InPlaceOfTimeout

  # The timeout expired while another client still held the lock.
  class AcquireTimeoutError < Error
    # The {Holder} of the lock at the timeout; the first one if there were several. Nil if the lock had just become
    # free, or the server did not name the holder within 200 ms.
    attr_reader :holder

    # Lets `rescue AcquireTimeoutError` handle every wait with a timeout that does not get its lock.
    # @api private
    def self.===(error) = super || (equal?(AcquireTimeoutError) && error.is_a?(InPlaceOfTimeout))

    # @api private
    def initialize(details = nil)
      super
      @holder = Holder.of(details.holder) if details.respond_to?(:holder) && details.holder
    end
  end

  # The caller holds this lock already, and would wait for itself. If the wait had a timeout,
  # `rescue AcquireTimeoutError` handles this error, too.
  class WouldDeadlockError < Error; end
  # There is nothing to release, as the lease was released before.
  class NotHeldError < Error; end
  # The lease ended while it was in use. {#reason} says why.
  class LockLostError < Error; end

  # The server can't be reached, or can't serve at the moment.
  class UnavailableError < Error
    # @api private
    def initialize(details = nil)
      super
      @server_full = details.respond_to?(:server_full) && details.server_full
    end

    # Whether Redis has refused the call because it is at its `maxmemory`.
    # @api private
    def server_full? = @server_full
  end

  # The server refused the password, the user or a command.
  class DeniedError < Error; end
  # The caller cancelled the wait.
  class AcquireCancelledError < Error; end
  # The client was closed.
  class ClosedError < Error; end
  # An argument, an option or the URL is wrong, or conflicts with what the server has.
  class InvalidArgumentError < Error; end
  # This server lacks the requested feature.
  class UnsupportedError < Error; end

  # The server responded with an error.
  class BackendError < Error
    # The replies of all commands if one has failed in {Fenced#run}, with each failure as its text; otherwise nil.
    attr_reader :replies

    # @api private
    def with_replies(replies) = tap { @replies = replies }
  end

  # A bug in fencelock.
  class InternalError < Error; end

  # The error classes in the order of their codes, which start at 1.
  KINDS = [
    AcquireTimeoutError, WouldDeadlockError, NotHeldError, LockLostError, UnavailableError, DeniedError,
    AcquireCancelledError, ClosedError, InvalidArgumentError, UnsupportedError, BackendError, InternalError
  ].freeze
  # The reasons for a loss, indexed by their codes; 0 means no loss.
  LOSSES = [nil, :expired, :refused, :max_hold, :closed, :forked, :session, :failed_over].freeze
  private_constant :KINDS, :LOSSES

  # @api private
  def self.loss(number) = LOSSES[number]

  # Yields. If `return`, `break` or `throw` leaves the block, it raises the known loss of any of the leases. It does not
  # ask the server, as older versions of Timeout end a block by `throw`, and must not wait. After an exception, it
  # tells the leases that their block has failed.
  # @api private
  def self.checking_early_exit(leases)
    result = yield
    has_ended = true
    result
  rescue Exception # rubocop:disable Lint/RescueException
    has_ended = true
    leases.each(&:note_failure)
    raise
  ensure
    leases.each(&:raise_loss) unless has_ended || Thread.current.status == "aborting"
  end

  # Runs the release at the end of a scope, and raises only a loss. Any other error would make the caller repeat work
  # that has succeeded.
  # @api private
  def self.ending_scope
    yield
  rescue LockLostError
    raise
  rescue NotHeldError
    # The scope's block has released the lease itself.
  rescue Error => e
    # Debug level is enough: the engine already warns of a failed release, and combines an outage's warnings.
    text = "a scope's release failed: #{e.message}"
    logger.add(Logger::DEBUG, LogMessage.new(text, text, {lock: e.lock}.compact))
  end

  # Makes a call through uniffi, and converts its errors.
  # @api private
  def self.call_uniffi
    yield
  rescue FencelockCalls::CallFailed::Failed => e
    raise Error.of(e.details), cause: nil
  rescue TypeError => e
    # uniffi's message quotes the value that has the wrong type, which may be a URL with a password.
    raise e, Passwords.hide(e.message), cause: e.cause
  end

  # Converts seconds to ms, and rounds up.
  # @api private
  def self.millis(name, seconds)
    return [(seconds * 1000).ceil, 0].max if seconds.is_a?(Numeric) && seconds.to_f.finite?

    raise invalid("#{name} is #{seconds.inspect}; give a number of seconds")
  end

  # As {utf8}, but rejects a collection: its text would be one name, which excludes no holder of a single item.
  # @api private
  def self.lock_name(name)
    if name.is_a?(Enumerable) && !name.is_a?(Struct)
      raise invalid("a lock's name is a text, not a collection (#{name.class}); write lock_all(names.to_a) for a " \
                    "lock on each item, or lock(parts.join(\":\")) for one name")
    end

    utf8(name)
  end

  # Converts a name to a UTF-8 string, and rejects an empty or invalid one.
  # @api private
  def self.utf8(name)
    text = name.to_s
    refuse_address(name, text)
    text = text.b.force_encoding(Encoding::UTF_8) if text.encoding == Encoding::BINARY
    text = text.encode(Encoding::UTF_8)
    return text if text.valid_encoding? && !text.empty?

    raise invalid("the name is #{name.inspect}; give a text")
  rescue EncodingError
    raise invalid("the name #{name.inspect} can't be written in UTF-8; give another text")
  end

  # Rejects a value for a lock's name if its text has the object's address, as Ruby's default `to_s` does. No other
  # process would take the same lock.
  # @api private
  def self.refuse_address(value, text)
    return if value.is_a?(String) || value.is_a?(Symbol) || !text.b.match?(/#<[^<>]*:0x\h+/n)

    raise invalid("a #{value.class} can't name a lock, as its text differs between processes; give its id instead")
  end

  # Rejects a fencing token that C would read as another number. The library checks the others.
  # @api private
  def self.fence(number)
    return number if number.between?(0, Native::FOREVER)

    raise invalid("the fence is #{number}; pass the fencing token of a lease")
  end

  # Raises for a block that was given to a method that takes none. Ruby would ignore that block in silence.
  # @api private
  def self.refuse_block(call, advice) = raise(ArgumentError, "#{call} takes no block; #{advice}")

  # @api private
  def self.invalid(reason) = error(InvalidArgumentError, reason)

  # Builds an error that the gem detects itself, without the C library.
  # @api private
  def self.error(kind, reason, lock = nil)
    code = KINDS.index(kind) + 1
    kind.new(FencelockCalls::ErrorDetails.new(code:, reason:, lock:, loss: 0, retryable: false, ambiguous: false))
  end

  # Converts the error that a C function has written to this pointer, and frees the C error.
  # @api private
  def self.take_error(error) = Error.of(FencelockCalls.take_error(error.read_int64))
end
