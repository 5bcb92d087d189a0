# frozen_string_literal: true

module Fencelock
  module RedisClients
    # Finds a database that a program has chosen by `select`, which the client's settings don't show.
    # @api private
    module Selection
      # Returns the database of an open connection of redis-rb or redis-client. It waits as any command of that client
      # would. Nil for another object, without a connection, or if the server doesn't tell.
      def self.of(client)
        return unless RedisClients.kind?(client, "Redis", "RedisClient") && client.connected?

        client.call("CLIENT", "INFO")[/\bdb=(\d+)/, 1]&.to_i
      rescue StandardError
        # An ACL or a proxy may refuse the command, and a broken connection has lost its selection.
        nil
      end

      # Raises {InvalidArgumentError} if one of the `selected` databases is not the one in the client's settings.
      def self.refuse_other(selected, configured)
        other = selected.find { |database| database != configured } or return

        RedisClients.refuse("has selected database #{other}, but its settings name #{configured}",
                            "write Redis.new(db: #{other}) in place of select, or connect by a URL that ends " \
                            "with /#{other}")
      end
    end
  end
end
