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

  # The mask of Thread.handle_interrupt that defers every exception from outside. A literal would be made at each call.
  UNINTERRUPTED = {Object => :never}.freeze
  private_constant :UNINTERRUPTED

  # The C library's functions that acquire and release, as a call through uniffi takes longer than the server does.
  # include/fencelock.h documents them. Its pointers to handles are numbers here.
  # @api private
  module Native
    extend FFI::Library
    ffi_lib LIBRARY

    FOREVER = (2**64) - 1
    TOKEN_RELEASE_HOLDER = 5

    # Other threads of Ruby run during these functions.
    blocking = {blocking: true}
    attach_function :fencelock_acquire_or_begin,
                    %i[uint64 buffer_in size_t uint64 uint64 int32 uint64 pointer pointer], :int32, blocking
    attach_function :fencelock_release_or_begin, %i[uint64 int32 uint64 pointer pointer], :int32, blocking
    attach_function :fencelock_leave_or_begin, %i[uint64 int32 uint64 pointer pointer], :int32, blocking
    attach_function :fencelock_lease_renew, %i[uint64 pointer], :int32, blocking
    attach_function :fencelock_lease_mark_done, %i[uint64 pointer], :int32, blocking
    attach_function :fencelock_lease_abandon_for, %i[uint64 uint64 pointer], :int32, blocking
    attach_function :fencelock_release_by_token, %i[uint64 buffer_in size_t string pointer pointer], :int32, blocking
    attach_function :fencelock_renew_by_token,
                    %i[uint64 buffer_in size_t string uint64 pointer pointer], :int32, blocking
    attach_function :fencelock_token_action,
                    %i[uint64 buffer_in size_t buffer_in size_t int32 int64 uint64 pointer pointer pointer], :int32,
                    blocking

    attach_function :fencelock_wait_event, %i[uint64 uint64 pointer pointer], :int32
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
    attach_function :fencelock_lease_owner_token, %i[uint64 pointer pointer], :int32
    attach_function :fencelock_lease_abandon, %i[uint64 pointer], :int32
    attach_function :fencelock_lease_free, %i[uint64], :int32
    attach_function :fencelock_cancel_fire, %i[uint64 pointer], :int32
    attach_function :fencelock_cancel_free, %i[uint64], :int32
    attach_function :fencelock_options_add_lock, %i[uint64 uint64 buffer_in size_t uint64 pointer], :int32
    attach_function :fencelock_options_set_once, %i[uint64 buffer_in size_t uint64 pointer], :int32
    attach_function :fencelock_options_set_replaces, %i[uint64 buffer_in size_t pointer], :int32
    attach_function :fencelock_options_free, %i[uint64], :int32
    attach_function :fencelock_client_free, %i[uint64], :int32

    callback :log, %i[pointer pointer], :void
    # This function waits until a message is written, and that needs Ruby's global lock.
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

    # A field of such an entry: C's fencelock_field.
    class Field < FFI::Struct
      layout :name, :string, :text, :pointer, :text_len, :size_t, :number, :int64
    end

    # The memory for the results of calls. Each fiber has its own.
    Results = Struct.new(:outcome, :error, :done)

    def self.results
      Thread.current[:fencelock_results] ||=
        Results.new(Outcome.new, FFI::MemoryPointer.new(:uint64), FFI::MemoryPointer.new(:int32))
    end

    # Returns the number that a function writes; 0 if the function fails.
    def self.ask(function, handle, type = :uint64)
      FFI::MemoryPointer.new(type) { |answer| return read(function, handle, answer, type) }
    end

    def self.read(function, handle, answer, type)
      public_send(function, handle, answer, nil)
      answer.get(type, 0)
    end
    private_class_method :read
  end
  private_constant :Native
end
