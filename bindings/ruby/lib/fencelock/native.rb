# frozen_string_literal: true

module Fencelock
  cpu = RUBY_PLATFORM[/x86_64|aarch64|arm64/]&.sub("x86_64", "x86-64")&.sub("arm64", "aarch64")
  file = case RUBY_PLATFORM
         when /linux-musl/ then "linux-#{cpu}/libfencelock_uniffi_musl.so"
         when /linux/ then "linux-#{cpu}/libfencelock_uniffi.so"
         when /darwin/ then "darwin-#{cpu}/libfencelock_uniffi.dylib"
         else raise LoadError, "fencelock has no native library for #{RUBY_PLATFORM}; it needs CRuby on Linux or macOS"
         end
  # Bundler puts a library that it has built into another folder of the load path.
  folders = [ENV.fetch("FENCELOCK_NATIVE", "#{__dir__}/native"), *$LOAD_PATH.map { |path| "#{path}/fencelock/native" }]
  # The path of the native library for this machine.
  LIBRARY = folders.map { |folder| File.join(folder, file) }.find { |path| File.exist?(path) }
  unless LIBRARY
    raise LoadError, "this gem of fencelock has no native library for #{RUBY_PLATFORM}; run `bundle lock " \
                     "--add-platform #{RUBY_PLATFORM}` and `bundle install`, or `make gem` in a clone"
  end

  # The Thread.handle_interrupt mask that defers all asynchronous exceptions. A constant saves an allocation per call.
  UNINTERRUPTED = {Object => :never}.freeze
  private_constant :UNINTERRUPTED

  # Direct bindings of the C functions for acquire and release, as a call through uniffi takes longer than the server's
  # round trip. include/fencelock.h documents them. Handles are integers here.
  # @api private
  module Native
    extend FFI::Library
    ffi_lib LIBRARY

    FOREVER = (2**64) - 1
    # The values of FENCELOCK_TOKEN_….
    TOKEN_ACTIONS = {release: 1, set: 2, at_least: 4, release_holder: 5}.freeze

    # These functions release Ruby's global lock, so other threads run meanwhile.
    blocking = {blocking: true}
    attach_function :fencelock_acquire_or_begin,
                    %i[uint64 buffer_in size_t uint64 uint64 int32 uint64 pointer pointer], :int32, blocking
    attach_function :fencelock_try_acquire_or_begin,
                    %i[uint64 buffer_in size_t uint64 int32 uint64 pointer pointer], :int32, blocking
    attach_function :fencelock_release_or_begin, %i[uint64 int32 uint64 pointer pointer], :int32, blocking
    attach_function :fencelock_leave_or_begin, %i[uint64 int32 uint64 pointer pointer], :int32, blocking
    attach_function :fencelock_lease_renew, %i[uint64 pointer], :int32, blocking
    attach_function :fencelock_lease_mark_done, %i[uint64 pointer], :int32, blocking
    attach_function :fencelock_lease_abandon_for, %i[uint64 uint64 pointer], :int32, blocking
    attach_function :fencelock_token_action,
                    %i[uint64 buffer_in size_t buffer_in size_t int32 int64 uint64 pointer pointer pointer], :int32,
                    blocking
    attach_function :fencelock_lease_fenced_file, %i[uint64 string pointer pointer], :int32, blocking
    attach_function :fencelock_fenced_file_open, %i[string uint64 pointer pointer], :int32, blocking
    attach_function :fencelock_fenced_file_read, %i[uint64 pointer pointer], :int32, blocking
    attach_function :fencelock_fenced_file_replace, %i[uint64 buffer_in size_t pointer], :int32, blocking

    attach_function :fencelock_wait_event, %i[uint64 uint64 pointer pointer], :int32
    # This function keeps Ruby's global lock, so that the lease can't expire during a wait for that lock afterwards.
    attach_function :fencelock_accept_or_resume, %i[uint64 uint64 pointer pointer], :int32
    attach_function :fencelock_client_fd, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_lease_replicas, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_lease_slot, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_lease_fence, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_lease_waited_us, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_lease_next, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_lease_is_done, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_lease_is_held, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_lease_remaining_ms, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_lease_lost_reason, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_lease_check, %i[uint64 pointer], :int32
    attach_function :fencelock_lease_watch, %i[uint64 uint64 pointer], :int32
    attach_function :fencelock_lease_watch_each, %i[uint64 uint64 pointer], :int32
    attach_function :fencelock_lease_join, %i[buffer_in size_t pointer pointer], :int32
    attach_function :fencelock_release_nowait, %i[uint64 pointer], :int32
    attach_function :fencelock_lease_owner_token, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_lease_abandon, %i[uint64 pointer], :int32
    attach_function :fencelock_lease_forget, %i[uint64 pointer], :int32
    attach_function :fencelock_lease_free, %i[uint64], :int32
    attach_function :fencelock_cancel_fire, %i[uint64 pointer], :int32
    attach_function :fencelock_cancel_free, %i[uint64], :int32
    attach_function :fencelock_options_copy, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_options_set, %i[uint64 string double pointer size_t pointer], :int32
    attach_function :fencelock_options_add_lock, %i[uint64 uint64 buffer_in size_t uint64 pointer], :int32
    attach_function :fencelock_options_set_once, %i[uint64 buffer_in size_t uint64 pointer], :int32
    attach_function :fencelock_options_set_every_ms, %i[uint64 uint64 pointer], :int32
    attach_function :fencelock_options_set_replaces, %i[uint64 buffer_in size_t pointer], :int32
    attach_function :fencelock_options_free, %i[uint64], :int32
    attach_function :fencelock_client_free, %i[uint64], :int32
    attach_function :fencelock_buffer_data, %i[uint64 pointer pointer pointer], :int32
    attach_function :fencelock_buffer_free, %i[uint64], :int32

    attach_function :fencelock_begin_detach, %i[uint64 uint64 uint64 pointer pointer], :int32
    attach_function :fencelock_detached_name, %i[buffer_in size_t pointer pointer], :int32
    attach_function :fencelock_options_set_adopt, %i[uint64 buffer_in size_t pointer], :int32

    attach_function :fencelock_fenced_source, [], :string
    attach_function :fencelock_fenced_sha1, [], :string
    attach_function :fencelock_fenced_call_packed,
                    %i[uint64 buffer_in size_t uint64 buffer_in size_t buffer_in size_t pointer size_t pointer pointer],
                    :int32
    attach_function :fencelock_fenced_check, %i[uint64 buffer_in size_t int64 buffer_in size_t pointer], :int32
    attach_function :fencelock_fenced_file_path, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_fenced_file_free, %i[uint64], :int32

    attach_function :fencelock_credential_source_new, %i[pointer pointer], :int32
    attach_function :fencelock_credential_source_fd, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_credential_source_next, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_credential_source_free, %i[uint64], :int32
    attach_function :fencelock_credentials_set, %i[uint64 buffer_in size_t buffer_in size_t pointer], :int32
    attach_function :fencelock_credentials_fail, %i[uint64 buffer_in size_t pointer], :int32

    callback :log, %i[pointer pointer], :void
    # This function waits for a running log callback, which needs Ruby's global lock.
    attach_function :fencelock_set_log_records, %i[int32 log pointer pointer], :int32, blocking

    # The outcome of a call: C's fencelock_outcome.
    class Outcome < FFI::Struct
      layout :kind, :int32, :status, :int32, :call, :uint64, :lease, :uint64, :fence, :uint64,
             :cancel, :uint64, :error, :int64
    end

    # An entry of the log: C's fencelock_log_record.
    class LogRecord < FFI::Struct
      layout :level, :int32, :message, :string, :line, :string, :fields, :pointer, :field_count, :size_t
    end

    # A field of a log record: C's fencelock_field.
    class Field < FFI::Struct
      layout :name, :string, :text, :pointer, :text_len, :size_t, :number, :int64
    end

    # Reusable memory for the out-parameters of C functions. Each fiber has its own.
    Results = Struct.new(:outcome, :error, :done, :cancel)

    def self.results
      Thread.current[:fencelock_results] ||=
        Results.new(Outcome.new, *%i[uint64 int32 uint64].map { |type| FFI::MemoryPointer.new(type) })
    end

    # Converts a handle for a call through uniffi, which takes the same 64 bits as a signed number.
    def self.signed(handle) = handle[63] == 1 ? handle | -(2**64) : handle

    # Calls a getter of the C library, and returns the number that it writes; 0 if the getter fails.
    def self.query(function, handle, type = :uint64)
      FFI::MemoryPointer.new(type) { |pointer| return read(function, handle, pointer, type) }
    end

    # Calls a function whose last parameter is the error, and raises that error.
    def self.checked(function, *arguments)
      FFI::MemoryPointer.new(:uint64) do |error|
        raise Fencelock.take_error(error) unless public_send(function, *arguments, error).zero?
      end
      nil
    end

    # As `checked`, for a function that writes a handle or a number. Returns that.
    def self.output(function, *arguments, type: :uint64)
      result = FFI::MemoryPointer.new(type)
      checked(function, *arguments, result)
      result.get(type, 0)
    end

    # As `checked`, for a function that writes a buffer. Returns its bytes; nil without a buffer.
    def self.bytes(function, *arguments)
      Thread.handle_interrupt(UNINTERRUPTED) do
        buffer = output(function, *arguments)
        buffer_bytes(buffer) unless buffer.zero?
      ensure
        fencelock_buffer_free(buffer) if buffer&.nonzero?
      end
    end

    # Copies a buffer into a binary string.
    def self.buffer_bytes(buffer)
      data = FFI::MemoryPointer.new(:pointer)
      size = output(:fencelock_buffer_data, buffer, data)
      data.read_pointer.read_bytes(size)
    end

    def self.read(function, handle, pointer, type)
      public_send(function, handle, pointer, nil)
      pointer.get(type, 0)
    end
    private_class_method :read
  end
  private_constant :Native
end
