# frozen_string_literal: true

module Fencelock
  # Marks a replaced gem's error for a Redis at its `maxmemory`. The error also passes as that of any other outage.
  # @api private
  module FullServer
    # How Redis refuses a write.
    REPLY = "OOM command not allowed when used memory > 'maxmemory'."

    # Lets `rescue`, which calls `===`, accept a marked error. It changes nothing for other errors.
    module Rescue
      def ===(other) = super || (FullServer === other && other.is_a?(self)) # rubocop:disable Style/CaseEquality
    end

    # Returns a copy of `original`, with `message` after its text, that also passes as the class `outage`.
    def self.error(original, message, outage)
      (outage.ancestors - original.class.ancestors).grep(Class).last&.extend(Rescue)
      error = original.exception("#{original.message} #{message}").extend(self)
      error.instance_variable_set(:@fencelock_outage, outage)
      error
    end

    def is_a?(other) = super || @fencelock_outage.ancestors.include?(other)
    alias kind_of? is_a?
  end
  private_constant :FullServer
end
