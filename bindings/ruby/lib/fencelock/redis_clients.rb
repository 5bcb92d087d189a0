# frozen_string_literal: true

require_relative "redis_clients/address"
require_relative "redis_clients/tls"

module Fencelock
  # Makes a URL and options of another library's client. It loads none of these libraries, and sends nothing.
  # @api private
  module RedisClients
    # The connectors and drivers of redis-rb 4 that go where the options say.
    PLAIN = /\ARedis::.*::(Connector|Sentinel|Ruby|Hiredis)\z/

    class << self
      # Returns the URL and the options for a URL or a client. The `given` options win.
      def resolve(target, given)
        return [target, given] if one?(target, "String")

        address = read(target) or return [target&.to_s, given]
        options = address.tls ? Tls.options(address.tls, given) : {}
        options[:prefix] = prefix(address.namespaces) unless given.key?(:prefix) || address.namespaces.empty?
        [address.url, options.merge(given)]
      end

      # Raises the error for a client whose settings can't be used.
      def refuse(what, advice = "give a URL instead") = raise(Fencelock.invalid("the Redis client #{what}; #{advice}"))

      private

      # Returns an {Address}; nil for what is no client.
      def read(client)
        return client.with { |pooled| read(pooled) } if one?(client, "ConnectionPool", "ConnectionPool::Wrapper")
        return read(client.redis_pool) if client.respond_to?(:redis_pool)
        return within(client, client.redis) if one?(client, "Redis::Namespace")
        return within(client, client._client) if one?(client, "Redis::Store")
        return read(client._client) if one?(client, "Redis")
        return of_cluster(client) if one?(client, "RedisClient::ClusterConfig")
        return of_config(client) if one?(client, "RedisClient::Config::Common")
        return read(client.config) if client.respond_to?(:config)
        return of_version4(client) if one?(client, "Redis::Client")
        return of_cluster4(client) if one?(client, "Redis::Cluster")

        refuse_others(client)
      end

      def refuse_others(client)
        raise Fencelock.invalid("a hash is no URL; give a URL, or a client: Redis.new(settings)") if client.is_a?(Hash)
        return unless client.class.name&.match?(/redis/i)

        if one?(client, "Redis::Distributed", "RedisClient::HashRing")
          refuse("spreads its keys over several servers", "give the URL of one server, the same in all processes")
        end
        refuse("is a #{client.class}, which fencelock can't read")
      end

      # A pool's wrapper passes `is_a?` on to a connection, so its class is asked.
      def one?(client, *names)
        names.any? { |name| Object.const_defined?(name) && Object.const_get(name).method(:===).call(client) }
      end

      def within(namespaced, client)
        address = read(client) or refuse("has a namespace around a client that fencelock can't read")
        # The reader would call a namespace that changes from call to call.
        namespace = namespaced.instance_variable_get(:@namespace)
        address.namespaces << namespace if namespace
        address
      end

      def prefix(namespaces)
        refuse("computes its namespace", "give the option prefix") if namespaces.any? { _1.respond_to?(:call) }
        namespaces.map { |namespace| "#{namespace}:" }.join
      end

      # Reads a configuration of redis-client, which redis-rb has used since version 5.
      def of_config(config)
        address = Address.new(login(config), config.db, config.ssl? && (config.ssl_params || {}))
        return address.at(config.path, [[config.host, config.port]]) unless config.sentinel?

        sentinels = config.sentinels
        refuse("has TLS only for its Sentinels") if !config.ssl? && sentinels.any?(&:ssl?)
        address.at(nil, sentinels.map { |sentinel| [sentinel.host, sentinel.port] })
               .behind_sentinels(config.name, config.instance_variable_get(:@role), sentinels.map { login(_1) })
      end

      def login(config)
        password = config.instance_variable_get(:@password)
        # Newer versions wrap a fixed password in a lambda of their own.
        is_fixed = password.is_a?(Proc) && password.source_location&.first&.end_with?("redis_client/config.rb")
        [config.username, is_fixed ? config.password : password]
      end

      def of_cluster(config) = of_nodes(config.startup_nodes.values, config)

      def of_cluster4(cluster)
        of_nodes(cluster.instance_variable_get(:@node).map(&:options), cluster.instance_variable_get(:@option))
      end

      def of_nodes(nodes, settings)
        unless settings.instance_variable_get(:@fixed_hostname).to_s.empty?
          refuse("has a fixed_hostname", "give a URL with the parameter announced or tls_server_name")
        end
        of_options(nodes.first).at(nil, nodes.map { |node| node.values_at(:host, :port) })
      end

      def of_version4(client)
        options = client.options
        connector = client.instance_variable_get(:@connector)
        is_plain = [connector.class, options[:driver]].all? { |part| PLAIN.match?(part.name) }
        refuse("has a connector or a driver of its own") unless is_plain
        return of_options(options).at(options[:path], [options.values_at(:host, :port)]) unless options[:sentinels]

        sentinels = options[:sentinels].map { |sentinel| sentinel.transform_keys(&:to_sym) }
        of_options(options)
          .at(nil, sentinels.map { _1.values_at(:host, :port) })
          .behind_sentinels(options[:host], options[:role], sentinels.map { _1.values_at(:username, :password) })
      end

      def of_options(options)
        has_tls = options[:ssl] || options[:scheme] == "rediss"
        Address.new(options.values_at(:username, :password), options[:db], has_tls && (options[:ssl_params] || {}))
      end
    end
  end
  private_constant :RedisClients
end
