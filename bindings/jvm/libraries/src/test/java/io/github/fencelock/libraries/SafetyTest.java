package io.github.fencelock.libraries;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.fencelock.Client;
import io.github.fencelock.UnsupportedException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.integration.support.locks.LockRegistry;

/** The starter's properties for a server that can't keep a lock, and for the recovery pause. */
class SafetyTest {
  @Test
  void onlyTheRegistryLocksOnAnEvictingServerWithoutTheProperty(@TempDir Path folder) throws Exception {
    try (Redis redis = new Redis(folder, "maxmemory 100mb", "maxmemory-policy allkeys-lru")) {
      var service = new ApplicationContextRunner().withUserConfiguration(StarterTest.Service.class).withPropertyValues(
          "spring.data.redis.host=" + Redis.HOST, "spring.data.redis.port=" + redis.port,
          "fencelock.shutdown-grace=0s");
      service.withPropertyValues("fencelock.lazy=false")
          .run(context -> assertThat(context).getFailure().hasStackTraceContaining("allkeys-lru"));
      service.run(context -> {
        assertThatThrownBy(() -> context.getBean(Client.class).lock("a").acquire())
            .isInstanceOf(UnsupportedException.class);
        assertThatThrownBy(context.getBean(Client.class).lock("a").reentrant()::tryLock)
            .isInstanceOf(UnsupportedException.class);
        assertThatThrownBy(() -> context.getBean(Client.class).lock("a").reentrant().lock(5, TimeUnit.MINUTES))
            .isInstanceOf(UnsupportedException.class);
        assertThat(context.getBean(LockRegistry.class).obtain("a").tryLock()).isTrue();
      });
      service.withPropertyValues("fencelock.danger-accept-unsafe-server=true")
          .run(context -> context.getBean(Client.class).lock("a").acquire().close());
      service.withPropertyValues("fencelock.recovery-pause=2s").run(context ->
          assertThatThrownBy(() -> context.getBean(Client.class).lock("a").ttl(Duration.ofSeconds(3)).acquire())
              .hasMessageContaining("recovery_pause is 2s"));
    }
  }
}
