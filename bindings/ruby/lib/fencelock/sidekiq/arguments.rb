# frozen_string_literal: true

require "json"
require "set"

module Fencelock
  module SidekiqLocks
    # Brings a job's arguments into a form in which equal ones have the same JSON, and so the same lock.
    # @api private
    module Arguments
      # ActiveJob adds these lists to a hash. They name some of its keys, in the order of the hash.
      KEY_LISTS = %w[_aj_symbol_keys _aj_ruby2_keywords].freeze

      class << self
        # Sorts all hashes and sets. Raises {InvalidArgumentError} for a value that JSON writes with its address.
        def normalize(value)
          case value
          when Hash then normalize_hash(value)
          when Array then value.map { normalize(_1) }
          when Set then value.map { normalize(_1) }.sort_by(&:to_s).to_set
          when String, Symbol then value
          else value.tap { Fencelock.refuse_address(value, JSON.generate(value, allow_nan: true)) }
          end
        end

        private

        def normalize_hash(hash)
          # ActiveJob writes its own keys in a fixed order. They keep their place, so that released lock names stay.
          return hash if hash.key?("_aj_serialized")

          pairs = hash.map { |key, value| [normalize(key), KEY_LISTS.include?(key) ? value.sort : normalize(value)] }
          added, own = pairs.partition { |key, _| key.to_s.start_with?("_aj_") }
          (own.sort_by { |key, _| key.to_s } + added).to_h
        end
      end
    end
    private_constant :Arguments
  end
end
