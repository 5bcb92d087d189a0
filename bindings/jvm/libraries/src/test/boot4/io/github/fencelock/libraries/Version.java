package io.github.fencelock.libraries;

import static io.github.fencelock.libraries.Redis.PASSWORD;
import static io.github.fencelock.libraries.Redis.USER;

import io.github.fencelock.spring.integration.FencelockLockRegistry;
import java.time.Duration;
import java.util.Set;
import org.redisson.config.BaseConfig;
import org.redisson.config.Config;
import org.redisson.config.NameMapper;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.ApplicationContext;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisClientConfig;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.util.PrefixedKeyArgumentPreProcessor;

/** The calls that differ between the versions of the libraries. */
final class Version {
  private Version() {}

  static FencelockLockRegistry registry(Object redis) {
    return new FencelockLockRegistry(redis, "shop");
  }

  static FencelockLockRegistry registry(Object redis, Duration expireAfter) {
    return new FencelockLockRegistry(redis, "shop", expireAfter);
  }

  static String health(ApplicationContext context) {
    return context.getBean("fencelockHealthIndicator", HealthIndicator.class).health().getStatus().getCode();
  }

  static UnifiedJedis pooledJedis(HostAndPort address, DefaultJedisClientConfig.Builder config, String prefix) {
    config.commandKeyArgumentPreProcessor(new PrefixedKeyArgumentPreProcessor(prefix));
    return RedisClient.builder().hostAndPort(address).clientConfig(config.build()).build();
  }

  static UnifiedJedis watchedJedis(Set<HostAndPort> sentinels, JedisClientConfig config, JedisClientConfig guard) {
    return RedisSentinelClient.builder().masterName("main").sentinels(sentinels).clientConfig(config)
        .sentinelClientConfig(guard).build();
  }

  static void logIn(Config config, BaseConfig<?> mode) {
    config.setUsername(USER).setPassword(PASSWORD);
  }

  static void mapNames(Config config) {
    config.setNameMapper(new NameMapper() {
      @Override
      public String map(String name) {
        return "shop:" + name;
      }

      @Override
      public String unmap(String name) {
        return name.substring("shop:".length());
      }
    });
  }
}
