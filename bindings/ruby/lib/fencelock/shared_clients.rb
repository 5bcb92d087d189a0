# frozen_string_literal: true

module Fencelock
  # Caches one lazy client for each address, login and set of options. Forked processes keep using them.
  # @api private
  module SharedClients
    @mutex = Mutex.new
    @clients = {}

    # `target` is a {Client}, or what {Fencelock.connect} takes. With `is_checked`, a Redis client is refused wherever
    # `connect` would refuse it, for example if its URL has fencelock's own parameters. Drop-ins skip this, as the
    # libraries that they replace accept such a client.
    def self.for(target, is_checked: false, **options)
      return target if Client === target # rubocop:disable Style/CaseEquality -- a pool's wrapper has no `is_a?`

      given = {lazy: true, **options}
      url, options = is_checked ? RedisClients.resolve_checked(target, given) : RedisClients.resolve(target, given)
      @mutex.synchronize { @clients[[url, options]] ||= Fencelock.connect(url, **options) }
    end
  end
  private_constant :SharedClients

  class << self
    # The client of the whole program, for all threads and forked processes. It connects at the first use of a lock.
    #
    # Its URL is Rails' `config.fencelock.url`, or else the environment variable FENCELOCK_URL, or else REDIS_URL.
    # Without any, Rails' tests use `memory:`, and other programs get an {InvalidArgumentError}.
    def client
      @client ||= begin
        options = @settings&.call || {}
        target = options[:url] || default_url(options[:fallback])
        SharedClients.for(target, is_checked: true, **options.except(:url, :fallback))
      end
    end

    # Sets {client} to a {Client}, or to what {connect} takes. Nil restores the default.
    def client=(target)
      @client = target && SharedClients.for(target, is_checked: true)
    end

    # Sets the block that supplies the `url`, a `fallback` URL and the options for {client}.
    # @api private
    def client_settings(&settings)
      @settings = settings
    end

    private

    def default_url(fallback)
      ENV.values_at("FENCELOCK_URL", "REDIS_URL").find { |url| url && !url.empty? } || fallback ||
        raise(invalid("there is no URL for locks; set FENCELOCK_URL or REDIS_URL, or config.fencelock.url in Rails"))
    end
  end
end
