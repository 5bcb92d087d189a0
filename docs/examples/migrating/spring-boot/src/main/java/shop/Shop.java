package shop;

import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.integration.redis.util.RedisLockRegistry;
import org.springframework.integration.support.locks.DistributedLock;
import org.springframework.integration.support.locks.LockRegistry;

@SpringBootApplication
public class Shop {
  @Bean
  LockRegistry<DistributedLock> locks(RedisConnectionFactory redis) {
    return new RedisLockRegistry(redis, "shop");
  }
}
