package io.github.fencelock.libraries;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.nio.file.Path;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.integration.support.locks.DistributedLock;

/** Tests the TTL per call, which is new in Spring Integration 7. */
class DistributedLockTest {
  @Test
  void eachCallHasItsOwnExpiry(@TempDir Path folder) throws Exception {
    try (Redis redis = new Redis(folder)) {
      var registry = Version.registry("redis://" + redis.address(), Duration.ofMinutes(1));
      DistributedLock lock = registry.obtain("a");
      lock.lock(Duration.ofMinutes(10));
      assertThat(Long.parseLong(redis.cli("ttl", "shop:a"))).isBetween(400L, 600L);
      assertThat(lock.tryLock(Duration.ZERO, Duration.ofMinutes(20))).isTrue();
      assertThat(Long.parseLong(redis.cli("ttl", "shop:a"))).isBetween(1000L, 1200L);
      registry.renewLock("a", Duration.ofMinutes(30));
      assertThat(Long.parseLong(redis.cli("ttl", "shop:a"))).isBetween(1600L, 1800L);
      registry.renewLock("a", Duration.ofMinutes(2));
      assertThat(Long.parseLong(redis.cli("ttl", "shop:a"))).isBetween(1L, 120L);
    }
  }

  @Test
  void aTimeInTheCallIsAnExpiryAlsoWithoutExpireAfter(@TempDir Path folder) throws Exception {
    try (Redis redis = new Redis(folder)) {
      var registry = Version.registry("redis://" + redis.address());
      assertThat(registry.obtain("a").tryLock(Duration.ZERO, Duration.ofSeconds(3))).isTrue();
      Version.registry("redis://" + redis.address()).obtain("a").lock();
      assertThatThrownBy(registry.obtain("a")::unlock).isInstanceOf(ConcurrentModificationException.class);
      registry.obtain("b").lock(Duration.ofDays(30));
      assertThat(Long.parseLong(redis.cli("ttl", "shop:b"))).isGreaterThan(Duration.ofDays(29).toSeconds());
    }
  }
}
