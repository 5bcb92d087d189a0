# frozen_string_literal: true

module Fencelock
  module RedisClients
    # A credentials function for a client whose user or password is a callable. Logins with the same parts are equal, so
    # that they share a client.
    # @api private
    Login = Struct.new(:user, :password) do
      def computed? = any? { |part| part.respond_to?(:call) }

      # As in redis-client, the password's callable gets the user's name, and may return nil for no login.
      def call
        name = (user.respond_to?(:call) ? user.call : user) || "default"
        secret = password.respond_to?(:call) ? password.call(name) : password
        # A server without a password accepts an empty one for its default user.
        secret ? [name.to_s, secret] : ["default", ""]
      end

      # Hides the members, as one of them may be the password.
      def inspect = "#<Fencelock::RedisClients::Login>"
      alias_method :to_s, :inspect
    end
  end
end
