package io.github.fencelock.spring.integration;

import java.time.Duration;
import org.springframework.integration.support.locks.DistributedLock;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import org.springframework.integration.support.locks.RenewableLockRegistry;

/**
 * A {@code LockRegistry} for Spring Integration 7, with the constructors and the keys of {@code
 * RedisLockRegistry}. Version 6 needs {@link FencelockLockRegistry6}.
 */
public final class FencelockLockRegistry extends AbstractFencelockLockRegistry
    implements ExpirableLockRegistry<DistributedLock>, RenewableLockRegistry<DistributedLock> {
  /**
   * Makes a registry whose locks are renewed. A crashed holder blocks others for 60 s.
   *
   * @param redis a {@code RedisConnectionFactory}, a fencelock {@code Client}, or whatever else
   *     {@code Fencelock.shared} takes
   * @param registryKey the text before each lock's key, without the colon
   */
  public FencelockLockRegistry(Object redis, String registryKey) {
    super(redis, registryKey);
  }

  /** Makes a registry whose locks expire after this time in ms. */
  public FencelockLockRegistry(Object redis, String registryKey, long expireAfter) {
    super(redis, registryKey, Duration.ofMillis(expireAfter));
  }

  /** Makes a registry whose locks expire after this time. */
  public FencelockLockRegistry(Object redis, String registryKey, Duration expireAfter) {
    super(redis, registryKey, expireAfter);
  }

  @Override
  public DistributedLock obtain(Object lockKey) {
    return new Distributed(this, lockKey);
  }

  private static final class Distributed extends RegistryLock implements DistributedLock {
    Distributed(AbstractFencelockLockRegistry registry, Object lockKey) {
      super(registry, lockKey);
    }
  }
}
