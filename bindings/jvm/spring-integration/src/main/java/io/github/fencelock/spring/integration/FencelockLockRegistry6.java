package io.github.fencelock.spring.integration;

import java.time.Duration;
import java.util.concurrent.locks.Lock;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import org.springframework.integration.support.locks.RenewableLockRegistry;

/**
 * A {@code LockRegistry} for Spring Integration 6, with the constructors and the keys of {@code
 * RedisLockRegistry}. Version 7 has {@link FencelockLockRegistry}.
 */
@SuppressWarnings("rawtypes") // The interfaces have no type parameter in version 6.
public final class FencelockLockRegistry6 extends AbstractFencelockLockRegistry
    implements ExpirableLockRegistry, RenewableLockRegistry {
  /**
   * Makes a registry whose locks are renewed. A crashed holder blocks others for 60 s.
   *
   * @param redis a {@code RedisConnectionFactory}, a fencelock {@code Client}, or whatever else
   *     {@code Fencelock.shared} takes
   * @param registryKey the text before each lock's key, without the colon
   */
  public FencelockLockRegistry6(Object redis, String registryKey) {
    super(redis, registryKey);
  }

  /** Makes a registry whose locks expire after this time in ms. */
  public FencelockLockRegistry6(Object redis, String registryKey, long expireAfter) {
    super(redis, registryKey, Duration.ofMillis(expireAfter));
  }

  /** Makes a registry whose locks expire after this time. */
  public FencelockLockRegistry6(Object redis, String registryKey, Duration expireAfter) {
    super(redis, registryKey, expireAfter);
  }

  @Override
  public Lock obtain(Object lockKey) {
    return new RegistryLock(this, lockKey);
  }
}
