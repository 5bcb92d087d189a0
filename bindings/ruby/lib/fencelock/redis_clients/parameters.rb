# frozen_string_literal: true

module Fencelock
  module RedisClients
    # Finds fencelock's own parameters in the URL of a redis-rb client, which ignores them. Locks that are taken through
    # that client's settings would differ from those of the same URL.
    # @api private
    module Parameters
      # The parameters that choose or protect locks, in lower case without `_` and `-`.
      OURS = %w[
        addr announced dangeracceptinvalidcerts dangeracceptunsafeserver database fenceretention keyprefix master
        minothersentinels minreplicas passwordfile prefix recoverypause sentinelpasswordfile tlsca tlscert
        tlscheckhostname tlskey tlsminversion tlsservername virtualhost
      ].freeze

      class << self
        # Returns the names of the parameters in a client's URL. redis-client keeps no URL, so it has none.
        def of(client)
          return [] unless RedisClients.kind?(client, "Redis")

          url = client.instance_variable_get(:@options)&.[](:url)
          url ||= client._client.options[:url] if RedisClients.kind?(client._client, "Redis::Client") && version4?
          url.to_s.b.partition("?").last.scan(/(?:\A|&)([\w-]+)=/).flatten
        end

        # Raises {InvalidArgumentError} for one of fencelock's parameters, unless one of the `options` takes its place.
        # The error doesn't show the value, which may be a secret.
        def refuse_ours(names, options)
          replaced = options.keys.map { |option| plain(option) }
          replaced << "keyprefix" if replaced.include?("prefix")
          ignored = names.find { |name| OURS.include?(plain(name)) && !replaced.include?(plain(name)) } or return

          RedisClients.refuse("ignores fencelock's parameter #{ignored} in its URL",
                              "write Fencelock.connect(url) with that URL, or remove the parameter")
        end

        private

        def version4? = ::Redis::VERSION.to_i < 5

        def plain(name) = name.to_s.delete("_-").downcase
      end
    end
  end
end
