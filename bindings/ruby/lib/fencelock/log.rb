# frozen_string_literal: true

require "logger"

module Fencelock
  LEVELS = [nil, Logger::ERROR, Logger::WARN, Logger::INFO, Logger::DEBUG, Logger::DEBUG].freeze
  private_constant :LEVELS

  # A log message. It is a string that ends with its fields, so every logger can write it. A formatter for structured
  # logs can read {#text} and {#fields} separately.
  class LogMessage < String
    # The message without its fields.
    attr_reader :text
    # The fields that apply: :lock and :reason as strings, :fence, :held_ms and :waited_ms as integers.
    attr_reader :fields

    # @api private
    def initialize(line, text = line, fields = {})
      super(Passwords.hide(line))
      @text = Passwords.hide(text)
      @fields = fields.transform_values { |value| Passwords.without(value) }
    end
  end

  # The target of the log. Warnings are about lost and forgotten leases, and failed renewals.
  @logger = Logger.new($stderr, progname: "fencelock", level: Logger::WARN)

  class << self
    attr_reader :logger

    # Sets the target of the log, such as `Rails.logger`. Its present level applies. Default: warnings to $stderr.
    def logger=(logger)
      @logger = logger || Logger.new(nil)
      start_log
    end

    # @api private
    def start_log
      # The C library's levels are the indexes of LEVELS, and grow with verbosity, unlike Logger's.
      max_level = LEVELS.rindex { |level| level && level >= @logger.level } || 0
      write = new_writer
      FFI::MemoryPointer.new(:uint64) do |error|
        raise take_error(error) unless Native.fencelock_set_log_records(max_level, write, nil, error).zero?
      end
      # This reference keeps the function from being garbage-collected.
      @write = write
      @log_pid = Process.pid
    end

    # Restarts the log in a forked process, which lacks FFI's callback thread.
    # @api private
    def restart_log_after_fork
      start_log if @log_pid && @log_pid != Process.pid
    rescue ThreadError
      # No thread can start while the process exits, and its last releases work without the log.
    end

    private

    # Returns a new log callback, as only creating one makes FFI start its callback thread in a forked process. That
    # thread inherits its creator's interrupt mask. With an acquire's mask, Ruby could wait for it forever at exit.
    def new_writer
      Thread.new do
        Thread.handle_interrupt(Object => :immediate) do
          FFI::Function.new(:void, %i[pointer pointer]) { |_, record| log(Native::LogRecord.new(record)) }
        end
      end.value
    end

    def log(record)
      fields = Array.new(record[:field_count]) do |index|
        field = Native::Field.new(record[:fields] + (index * Native::Field.size))
        text = field[:text].read_bytes(field[:text_len]).force_encoding("UTF-8")
        [field[:name].to_sym, field[:number].negative? ? text : field[:number]]
      end
      line, text = %i[line message].map { |member| record[member].force_encoding("UTF-8") }
      @logger.add(LEVELS[record[:level]], LogMessage.new(line, text, fields.to_h))
    end
  end
end
