# frozen_string_literal: true

require_relative "redis_clients/address"
require_relative "redis_clients/login"
require_relative "redis_clients/parameters"
require_relative "redis_clients/selection"
require_relative "redis_clients/tls"

module Fencelock
  # Builds a URL and options from another library's Redis client. It loads none of these libraries.
  # @api private
  module RedisClients
    # Matches redis-rb 4's built-in connectors and drivers. A custom one could connect elsewhere than its options say.
    PLAIN = /\ARedis::.*::(Connector|Sentinel|Ruby|Hiredis)\z/
    # Matches the files that define the configurations of redis-client.
    CONFIG_FILE = %r{redis_client/(sentinel_)?config\.rb\z}

    class << self
      # Returns the URL and the options for a URL or a client. The `given` options override the client's. The block is
      # called with the client, and with each client that it wraps.
      def resolve(target, given, &)
        return [target, given] if kind?(target, "String")

        address = read(target, &) or return [target&.to_s, given]
        options = address.tls ? Tls.options(address.tls, given) : {}
        options[:prefix] = prefix(address.namespaces) unless given.key?(:prefix) || address.namespaces.empty?
        options[:credentials] = address.credentials if address.credentials
        [address.url(checks_name: !address.tls || Tls.checks_name?(address.tls, given)), options.merge(given)]
      end

      # As {resolve}, but refuses a Redis client whose locks would be elsewhere than the program expects: one that has
      # selected another database than its settings name, or that has ignored fencelock's parameters in its URL.
      def resolve_checked(target, given)
        selected = []
        parameters = []
        url, options = resolve(target, given) do |client|
          selected.concat(Array(Selection.of(client)))
          parameters.concat(Parameters.of(client))
        end
        Parameters.refuse_ours(parameters, options)
        Selection.refuse_other(selected, url[/[?&]db=(\d+)/, 1].to_i) if selected.any?
        [url, options]
      end

      # Raises the error for a client whose settings can't be used.
      def refuse(what, advice = "give a URL instead") = raise(Fencelock.invalid("the Redis client #{what}; #{advice}"))

      # Whether the client is an instance of a named class. It uses Class#===, as a pool's wrapper delegates `is_a?`.
      def kind?(client, *names)
        # Ignore inherited constants: without redis-clustering, Redis::Cluster is a module that each client includes.
        names.any? { |name| Object.const_defined?(name, false) && Object.const_get(name).method(:===).call(client) }
      end

      private

      # Returns a client's {Address}; nil if the object is not a Redis client.
      def read(client, &visit)
        visit&.call(client)
        return read(client.__getobj__, &visit) if kind?(client, "Delegator")
        return client.with { read(_1, &visit) } if kind?(client, "ConnectionPool", "ConnectionPool::Wrapper")
        return read(client.redis_pool, &visit) if client.respond_to?(:redis_pool)
        return read_namespaced(client, client.redis, &visit) if kind?(client, "Redis::Namespace")
        return read_namespaced(client, client._client) if kind?(client, "Redis::Store")
        return read(client._client) if kind?(client, "Redis")
        return read_cluster(client) if kind?(client, "RedisClient::ClusterConfig")
        return read_config(client) if kind?(client, "RedisClient::Config::Common")
        # In redis-rb and its wrappers, `config` is the command CONFIG.
        return read(client.config) if client.respond_to?(:config) && !client.respond_to?(:_client)
        return read_version4(client) if kind?(client, "Redis::Client")
        return read_cluster4(client) if kind?(client, "Redis::Cluster")

        refuse_others(client)
      end

      def refuse_others(client)
        raise Fencelock.invalid("a hash is no URL; give a URL, or a client: Redis.new(settings)") if client.is_a?(Hash)
        return unless client.class.name&.match?(/redis/i) || client.respond_to?(:_client)

        if kind?(client, "Redis::Distributed", "RedisClient::HashRing")
          refuse("spreads its keys over several servers", "give the URL of one server, the same in all processes")
        end
        refuse("is a #{client.class}, which fencelock can't read")
      end

      def read_namespaced(namespaced, client, &)
        address = read(client, &) or refuse("has a namespace around a client that fencelock can't read")
        # The `namespace` reader would call a proc, and so hide that the namespace can change.
        namespace = namespaced.instance_variable_get(:@namespace)
        address.namespaces << namespace if namespace
        address
      end

      def prefix(namespaces)
        refuse("computes its namespace", "give the option prefix") if namespaces.any? { _1.respond_to?(:call) }
        namespaces.map { |namespace| "#{namespace}:" }.join
      end

      # Reads a configuration of redis-client, which redis-rb has used since version 5.
      def read_config(config)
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
        is_fixed = password.is_a?(Proc) && password.source_location&.first&.match?(CONFIG_FILE)
        [config.username, is_fixed ? config.password : password]
      end

      def read_cluster(config) = read_nodes(config.startup_nodes.values, config)

      def read_cluster4(cluster)
        read_nodes(cluster.instance_variable_get(:@node).map(&:options), cluster.instance_variable_get(:@option))
      end

      def read_nodes(nodes, settings)
        unless settings.instance_variable_get(:@fixed_hostname).to_s.empty?
          refuse("has a fixed_hostname", "give a URL with the parameter announced or tls_server_name")
        end
        read_options(nodes.first).at(nil, nodes.map { |node| node.values_at(:host, :port) })
      end

      def read_version4(client)
        options = client.options
        connector = client.instance_variable_get(:@connector)
        is_plain = [connector.class, options[:driver]].all? { |part| PLAIN.match?(part.name) }
        refuse("has a connector or a driver of its own") unless is_plain
        return read_options(options).at(options[:path], [options.values_at(:host, :port)]) unless options[:sentinels]

        sentinels = options[:sentinels].map { |sentinel| sentinel.transform_keys(&:to_sym) }
        read_options(options)
          .at(nil, sentinels.map { _1.values_at(:host, :port) })
          .behind_sentinels(options[:host], options[:role], sentinels.map { _1.values_at(:username, :password) })
      end

      def read_options(options)
        has_tls = options[:ssl] || options[:scheme] == "rediss"
        Address.new(options.values_at(:username, :password), options[:db], has_tls && (options[:ssl_params] || {}))
      end
    end
  end
  private_constant :RedisClients
end
