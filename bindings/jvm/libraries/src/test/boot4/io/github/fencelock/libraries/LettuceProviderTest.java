package io.github.fencelock.libraries;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.lettuce.core.CredentialsProvider;
import io.lettuce.core.RedisCredentials;
import io.lettuce.core.RedisURI;
import java.nio.file.Path;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Tests the {@code CredentialsProvider} without Reactor, which is new in Lettuce 7.9. */
class LettuceProviderTest {
  @Test
  void oneProviderHasOneSharedClient(@TempDir Path folder) throws Exception {
    AtomicInteger calls = new AtomicInteger();
    CredentialsProvider provider = () -> {
      calls.incrementAndGet();
      // A server without a password accepts any for its default user.
      return CompletableFuture.completedFuture(RedisCredentials.just("default", "any"));
    };
    try (Redis redis = new Redis(folder)) {
      RedisURI uri = RedisURI.create("redis://" + redis.address());
      uri.setCredentialsProvider(provider);
      assertThat(Fencelock.shared(uri)).isSameAs(Fencelock.shared(uri));
      try (Client client = Fencelock.connect(uri)) {
        assertThat(client.inspect("a").getHolders()).isEmpty();
      }
      assertThat(calls).hasPositiveValue();
    }
  }
}
