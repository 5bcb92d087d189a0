# frozen_string_literal: true

module Fencelock
  # A file that a holder reads and replaces as a whole, and that no late holder can change.
  #
  # Once a holder has opened the file, the calls of all holders with a smaller fencing token fail. The lock may be on
  # any backend, but must be exclusive. The folder `FILE.fence` keeps the greatest token: don't delete it.
  #
  # Other threads run while a call waits for the disk. Timeout and Thread#raise take effect when the call has ended.
  # Each call raises {LockLostError} if a newer holder has opened the file, {DeniedError} without permission, and
  # {BackendError} for any other failure of the file system.
  #
  # @example
  #   client.lock("report").synchronize do |lease|
  #     file = Fencelock::FencedFile.new("report.txt", lease)
  #     file.replace("#{file.read}one more line\n")
  #   end
  class FencedFile
    # The file's absolute path.
    attr_reader :path

    # @api private
    def self.finalizer(handle) = proc { Native.fencelock_fenced_file_free(handle) }

    # Opens the file under a lease, or under a `fence` in a process that was only told the token. The lease is checked
    # only here, as by {Lease#check}. Raises {InvalidArgumentError} if the path is a folder, or its folder is missing.
    def initialize(path, lease = nil, fence: nil)
      unless [lease, fence] in [Lease, nil] | [nil, Integer]
        raise Fencelock.invalid("a fenced file needs one holder; give either a lease or fence:")
      end

      path = file_name(path)
      Thread.handle_interrupt(UNINTERRUPTED) do
        @handle = if lease
                    Native.output(:fencelock_lease_fenced_file, lease.live_handle, path)
                  else
                    Native.output(:fencelock_fenced_file_open, path, Fencelock.fence(fence))
                  end
        ObjectSpace.define_finalizer(self, self.class.finalizer(@handle))
      end
      @path = Native.bytes(:fencelock_fenced_file_path, @handle).force_encoding(Encoding::UTF_8).freeze
    end

    # Returns the file's content as a binary string; nil if the file does not exist.
    def read = Native.bytes(:fencelock_fenced_file_read, @handle)

    # Replaces the file atomically with the bytes of this string, and waits for the disk. The file keeps its
    # permissions.
    def replace(content)
      raise Fencelock.invalid("the content is a #{content.class}; give a string") unless content.is_a?(String)

      # Another thread could change the caller's string during the call.
      bytes = content.b
      Native.checked(:fencelock_fenced_file_replace, @handle, bytes, bytes.bytesize)
    end

    def inspect = Passwords.hide("#<Fencelock::FencedFile #{@path.inspect}>")

    private

    def file_name(path)
      File.path(path)
    rescue ArgumentError, TypeError, EncodingError
      raise Fencelock.invalid("the path is #{path.inspect}; give a string without NUL, or a Pathname")
    end
  end
end
