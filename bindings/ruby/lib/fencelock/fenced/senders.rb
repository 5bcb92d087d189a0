# frozen_string_literal: true

module Fencelock
  class Fenced
    # Sends a command by another library's Redis client, and turns off its resending where that is possible. A sender
    # is a lambda that takes the client and the command, and returns the reply.
    # @api private
    module Senders
      # The classes that queue their commands.
      PIPELINES = %w[
        Redis::PipelinedConnection Redis::Pipeline Redis::Cluster::TransactionAdapter RedisClient::Multi
        RedisClient::Decorator::Pipeline RedisClient::Cluster::Pipeline RedisClient::Cluster::Transaction
      ].freeze

      REDIS_CLIENT = ->(client, command) { client.call_once_v(command) }

      # A cluster client of redis-rb has no way to turn off resending for one call. The keys must not be nested.
      REDIS_RB_CLUSTER = ->(redis, command) { redis.call(*command.first(4), command.drop(4)) }

      REDIS_RB = lambda do |redis, command|
        # In version 5, `without_reconnect` does not lock the client, although it changes state that all threads share.
        redis.__send__(:synchronize) { redis.without_reconnect { redis.call(command.first, command.drop(1)) } }
      rescue ::RedisClient::Error => e
        # `without_reconnect` connects, and raises the errors of redis-client instead of those of redis-rb.
        ::Redis::Client.translate_error!(e)
      end

      REDIS_RB4 = lambda do |redis, command|
        redis.without_reconnect do
          # In the block of `pipelined` or `multi`, the client itself queues commands.
          Senders.refuse_transaction unless redis._client.is_a?(::Redis::Client)
          begin
            redis.call(command.first, command.drop(1))
          rescue ::Redis::InheritedError
            # The client has sent nothing, and has closed the connection of the process that forked this one.
            redis.call(command.first, command.drop(1))
          end
        end
      end

      class << self
        # Returns the sender for this client. Raises {InvalidArgumentError} if it can't run fenced commands.
        def for(client)
          return for_redis_rb(client) if kind?(client, "Redis")
          return for_pool(client) if kind?(client, "ConnectionPool", "ConnectionPool::Wrapper")
          if kind?(client, "RedisClient::Common", "RedisClient::Cluster", "RedisClient::Decorator::Client")
            return REDIS_CLIENT.tap { check_config(client.config) }
          end

          refuse_prefix if kind?(client, "Redis::Namespace")
          refuse_transaction if kind?(client, *PIPELINES)
          RedisClients.refuse("is a #{client.class}", "give a client of redis-rb or redis-client, or a pool of them")
        end

        def refuse_transaction
          RedisClients.refuse("is a pipeline or a transaction", "give the client itself, as `run` is atomic already")
        end

        private

        def kind?(client, *names) = RedisClients.kind?(client, *names)

        def for_pool(pool)
          sender = pool.with { |client| self.for(client) }
          ->(clients, command) { clients.with { |client| sender.call(client, command) } }
        end

        def for_redis_rb(redis)
          refuse_prefix if kind?(redis, "Redis::Store") && redis.instance_variable_get(:@namespace)
          return for_version4(redis) if ::Redis::VERSION.to_i < 5

          check_config(redis._client.config)
          kind?(redis, "Redis::Cluster") ? REDIS_RB_CLUSTER : REDIS_RB
        end

        def for_version4(redis)
          # `_client` is a pipeline while any thread is in the block of one.
          client = redis.instance_variable_get(:@original_client)
          if client.is_a?(::Redis::Cluster)
            refuse_replicas if client.instance_variable_get(:@option).use_replica?
            return REDIS_RB_CLUSTER
          end
          check_role(client.options[:role])
          REDIS_RB4
        end

        def check_config(config)
          refuse_replicas if config.respond_to?(:use_replica?) && config.use_replica?
          check_role(config.instance_variable_get(:@role))
          refuse_prefix unless config.command_builder.generate(%w[GET key]).last == "key"
        end

        def check_role(role)
          refuse_replicas if role && role.to_s != "master"
        end

        # Cluster clients with `replica: true` send scripts to replicas, whose view of the lock may be out of date.
        def refuse_replicas = RedisClients.refuse("sends scripts to replicas", "give one that uses only primaries")

        # A prefix would change the script's keys, but not the keys inside its commands.
        def refuse_prefix
          RedisClients.refuse("adds a prefix to keys", "give a client without a namespace, and write keys in full")
        end
      end
    end
    private_constant :Senders
  end
end
