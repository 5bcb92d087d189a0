import static org.assertj.core.api.Assertions.assertThat;

import io.github.fencelock.Fencelock;
import io.github.fencelock.shedlock.FencelockLockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest;
import org.junit.jupiter.api.AfterEach;

/** Points ShedLock's tests at the provider, and at the key that ShedLock's Redis provider uses. */
class ProviderTest extends AbstractExtensibleLockProviderIntegrationTest {
  private final String url = System.getenv("REDIS_URL");
  private final FencelockLockProvider provider = new FencelockLockProvider(url);

  @AfterEach
  void empty() throws Exception {
    provider.close();
    assertThat(new ProcessBuilder("redis-cli", "-u", url, "flushall").start().waitFor()).isZero();
  }

  @Override
  protected ExtensibleLockProvider getLockProvider() {
    return provider;
  }

  @Override
  protected void assertUnlocked(String name) {
    assertThat(isTaken(name)).isFalse();
  }

  @Override
  protected void assertLocked(String name) {
    assertThat(isTaken(name)).isTrue();
  }

  private boolean isTaken(String name) {
    return Fencelock.shared(url).lock("job-lock:default:" + name).reentrant().isLocked();
  }
}
