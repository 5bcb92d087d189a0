package io.github.fencelock.libraries;

import static io.github.fencelock.libraries.Redis.PASSWORD;
import static io.github.fencelock.libraries.Redis.USER;

import io.github.fencelock.spring.integration.FencelockLockRegistry6;
import java.time.Duration;
import java.util.Set;
import org.redisson.api.NameMapper;
import org.redisson.config.BaseConfig;
import org.redisson.config.Config;
import org.springframework.boot.actuate.health.HealthIndicator;
import org.springframework.context.ApplicationContext;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisClientConfig;
import redis.clients.jedis.JedisPooled;
import redis.clients.jedis.JedisSentineled;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.util.PrefixedKeyArgumentPreProcessor;

/** The calls that differ between the versions of the libraries. */
final class Version {
  private Version() {}

  static FencelockLockRegistry6 registry(Object redis) {
    return new FencelockLockRegistry6(redis, "shop");
  }

  static FencelockLockRegistry6 registry(Object redis, Duration expireAfter) {
    return new FencelockLockRegistry6(redis, "shop", expireAfter);
  }

  static String health(ApplicationContext context) {
    return context.getBean("fencelockHealthIndicator", HealthIndicator.class).health().getStatus().getCode();
  }

  static UnifiedJedis pooledJedis(HostAndPort address, DefaultJedisClientConfig.Builder config, String prefix) {
    JedisPooled jedis = new JedisPooled(address, config.build());
    jedis.setKeyArgumentPreProcessor(new PrefixedKeyArgumentPreProcessor(prefix));
    return jedis;
  }

  static UnifiedJedis watchedJedis(Set<HostAndPort> sentinels, JedisClientConfig config, JedisClientConfig guard) {
    return new JedisSentineled("main", config, sentinels, guard);
  }

  static void logIn(Config config, BaseConfig<?> mode) {
    mode.setUsername(USER).setPassword(PASSWORD);
  }

  static void mapNames(Config config) {
    config.useSingleServer().setNameMapper(new NameMapper() {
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
