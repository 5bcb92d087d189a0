# frozen_string_literal: true

module Fencelock
  module RedisClients
    # Reports a database that a program has chosen by `select`, which the client's settings don't show.
    # @api private
    module Selection
      # How many seconds the client has to reply. Another thread may be blocking it.
      REPLY_TIMEOUT = 2

      # Warns if an open connection of redis-rb or redis-client is in another database than `url` names.
      def self.warn_of(client, url)
        return unless RedisClients.kind?(client, "Redis", "RedisClient")

        selected = Thread.new { database_of(client) }.join(REPLY_TIMEOUT)&.value
        named = url[/[?&]db=(\d+)/, 1]
        return if selected.nil? || selected == named

        Fencelock.logger.warn("the Redis client has selected database #{selected}, but its settings name #{named}; " \
                              "fencelock's locks stay there, and don't exclude locks that are taken through that " \
                              "client; to move them, stop all its programs, and connect by a URL")
      end

      # Returns nil if the client has no connection, or the server doesn't tell.
      def self.database_of(client)
        client.call("CLIENT", "INFO")[/\bdb=(\d+)/, 1] if client.connected?
      rescue StandardError
        nil
      end
      private_class_method :database_of
    end
  end
end
