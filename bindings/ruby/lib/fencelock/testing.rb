# frozen_string_literal: true

require_relative "../fencelock"

module Fencelock
  # Helps the tests of a program that uses locks. `require "fencelock/testing"` loads it.
  module Testing
    # Frees every lock of a client's store, and forgets the finished jobs of {Client#once} and {Client#every}. Call it
    # between tests, so that no test depends on an earlier one. A lease that is still held is lost.
    #
    # Without an argument, it resets {Fencelock.client}, and raises {InvalidArgumentError} unless that uses a `memory:`
    # or `file:` store: on a server, it would free the locks of other processes. To reset a server that only this
    # process uses, pass the client. Only the locks with that client's prefix are freed.
    def self.reset(client = local_client)
      ["*", "*:done"].each do |pattern|
        client.list(pattern, limit: MAX_LOCKS).each { |lock| client.force_release(lock.name) }
      end
      nil
    end

    # The largest `limit` of a listing.
    MAX_LOCKS = (2**31) - 1
    private_constant :MAX_LOCKS

    # @api private
    def self.local_client
      return Fencelock.client if Fencelock.client.store.local?

      raise Fencelock.invalid("Fencelock.client uses a server, where a reset would free the locks of other " \
                              "processes; in tests, set config.fencelock.url or FENCELOCK_URL to \"memory:\", or " \
                              "call Fencelock::Testing.reset(Fencelock.client) if no other process uses that server")
    end
    private_class_method :local_client
  end
end
