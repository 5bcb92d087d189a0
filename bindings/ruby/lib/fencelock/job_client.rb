# frozen_string_literal: true

module Fencelock
  # Finds the client for the locks of unique jobs.
  # @api private
  module JobClient
    # Returns the shared client for a target of {Fencelock.connect}. It refuses a Redis client that has selected another
    # database than its settings name. The replaced gems would lock in the selected database, and fencelock in the named
    # one.
    def self.for(target)
      return target if Client === target # rubocop:disable Style/CaseEquality -- a pool's wrapper has no `is_a?`

      selected = []
      url, = RedisClients.resolve(target, {}) { |client| selected << RedisClients::Selection.of(client) }
      RedisClients::Selection.refuse_other(selected.compact, url[/[?&]db=(\d+)/, 1].to_i) if selected.any?
      SharedClients.for(target)
    end
  end
  private_constant :JobClient
end
