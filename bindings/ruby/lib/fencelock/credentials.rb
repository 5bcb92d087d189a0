# frozen_string_literal: true

module Fencelock
  # Calls one client's credentials function whenever the C library requests a login.
  #
  # The requests arrive through a descriptor. A callback from a native thread would need FFI's dispatcher thread, which
  # a forked process lacks.
  # @api private
  class CredentialSource
    # The messages of these errors quote a value, which may be the password.
    QUOTING_ERRORS = %w[NameError NoMatchingPatternError FrozenError JSON::ParserError].freeze

    attr_reader :handle

    def initialize(function)
      unless function.respond_to?(:call)
        raise Fencelock.invalid("credentials is a #{function.class}; give a proc that returns [user, password]")
      end

      @function = function
      @mutex = Mutex.new
      @stopped = false
      # uniffi takes handles as signed numbers, and FFI passes the same bits to C.
      @handle = Native.output(:fencelock_credential_source_new, type: :int64)
      ensure_thread
    end

    # Starts the thread that receives requests, unless it runs. A forked process lacks that thread.
    def ensure_thread
      return if @thread&.alive?

      @mutex.synchronize { start_thread unless @stopped || @thread&.alive? }
    rescue ThreadError
      # No thread can start while the process exits. The engine then uses the last credentials.
    end

    # Ends the thread, and frees the source. It is safe in a finalizer, which may run on that very thread.
    def stop
      return if @stopped

      @stopped = true
      Thread.new do
        @mutex.synchronize { @thread&.kill&.join }
        Native.fencelock_credential_source_free(@handle)
      end
    rescue ThreadError
      # No thread can start while the process exits, which frees the source too.
    end

    def inspect = "#<Fencelock::CredentialSource>"

    private

    def start_thread
      readable = IO.for_fd(Native.output(:fencelock_credential_source_fd, @handle, type: :int32), autoclose: false)
      @thread = interruptible_thread { serve(readable) }
      @thread.name = "fencelock-credentials"
      # Puma warns of other threads that exist before it forks.
      @thread.thread_variable_set(:fork_safe, true)
    end

    # A thread inherits its creator's interrupt mask, and one that defers interrupts would block the exit.
    def interruptible_thread(&block) = Thread.new { Thread.handle_interrupt(Object => :immediate) { block.call } }

    def serve(readable)
      loop do
        request = Native.output(:fencelock_credential_source_next, @handle)
        # Each call has a thread of its own, so that one that hangs delays no later call.
        request.zero? ? readable.wait_readable : interruptible_thread { respond(request) }
      end
    end

    def respond(request)
      failure = "its thread was stopped"
      failure = deliver(request, @function.call)
    rescue StandardError, ScriptError => e
      failure = describe(e)
    ensure
      Native.fencelock_credentials_fail(request, failure, failure.bytesize, nil) if failure
    end

    # Passes the function's result to the library. Returns why it can't be used; nil after a success.
    def deliver(request, login)
      return "it must return [user, password]: two strings, or nil as the user" unless login in [String | nil, String]

      user, password = login.map(&:to_s)
      status = Native.fencelock_credentials_set(request, user, user.bytesize, password, password.bytesize, nil)
      "its result is not UTF-8" unless status.zero?
    end

    def describe(error)
      is_quoting = error.class.ancestors.any? { |ancestor| QUOTING_ERRORS.include?(ancestor.name) }
      detail = is_quoting ? " at #{error.backtrace&.first}" : ": #{error.message}"
      "#{error.class}#{detail}".force_encoding(Encoding::UTF_8).scrub
    end
  end
  private_constant :CredentialSource
end
