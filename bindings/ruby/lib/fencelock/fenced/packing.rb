# frozen_string_literal: true

module Fencelock
  class Fenced
    # Writes and reads the flat buffers of `fencelock_fenced_call_packed`, which include/fencelock.h describes.
    # @api private
    module Packing
      # The size of each fiber's buffer in bytes. A larger call gets memory of its own.
      CAPACITY = 2048

      class << self
        # Returns the commands as one binary string.
        def pack(commands)
          values = []
          template = +""
          commands.each do |command|
            unless command.is_a?(Array)
              raise Fencelock.invalid("a command is a #{command.class}; give each as an array, such as [\"GET\", key]")
            end

            values << command.size
            template << "V"
            command.each do |value|
              text = word(value)
              values << text.bytesize << text
              template << "Va*"
            end
          end
          values.pack(template)
        end

        # Converts a word of a command to a string.
        def word(value)
          case value
          when String then value
          when Integer, Symbol, Float then value.to_s
          else raise Fencelock.invalid("a word for Redis is a #{value.class}; give a string, a symbol or a number")
          end
        end

        # Returns the number of keys, and the keys and arguments, of the call that the block writes. The block gets the
        # last four arguments of the C function, and returns its status.
        def unpack
          call, size, error = Thread.current[:fencelock_fenced] ||= [CAPACITY, 8, 8].map { FFI::MemoryPointer.new(_1) }
          while yield(call, call.size, size, error).zero?
            needed = size.read_uint64
            return read(call) if needed <= call.size

            call = FFI::MemoryPointer.new(needed, 1, false)
          end
          raise Fencelock.take_error(error)
        end

        private

        # The numbers are little-endian, like every platform of the gem.
        def read(call)
          key_count = call.get_uint32(0)
          offset = 8
          words = Array.new(key_count + call.get_uint32(4)) do
            size = call.get_uint32(offset)
            offset += 4 + size
            call.get_bytes(offset - size, size)
          end
          [key_count, words]
        end
      end
    end
    private_constant :Packing
  end
end
