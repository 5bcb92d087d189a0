# frozen_string_literal: true

module Fencelock
  module RedisClients
    # Reports the parameters in a client's URL. redis-rb 4 keeps that URL, but follows none of them.
    # @api private
    module Parameters
      @reported = {}

      # Warns once of each parameter. Its value is not shown, as it may be a password.
      def self.warn_of(url)
        url.to_s.partition("?").last.scan(/(?:\A|&)([\w-]+)=/).flatten.each do |name|
          next if @reported[name]

          @reported[name] = true
          Fencelock.logger.warn("the Redis client ignores its URL's parameter #{name}, and so do its locks; if it is " \
                                "meant for fencelock, connect by the URL itself")
        end
      end
    end
  end
end
