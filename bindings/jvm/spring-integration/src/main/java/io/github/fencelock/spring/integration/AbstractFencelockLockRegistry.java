package io.github.fencelock.spring.integration;

import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.FencelockException;
import io.github.fencelock.Hold;
import io.github.fencelock.Holds;
import io.github.fencelock.KeyCheck;
import io.github.fencelock.LockLostException;
import io.github.fencelock.NotHeldException;
import io.github.fencelock.ThreadLock;
import java.time.Duration;
import org.springframework.dao.DataAccessResourceFailureException;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.util.Assert;

/**
 * What the registries for Spring Integration 6 and 7 have in common. Their interfaces differ too
 * much for one class.
 *
 * <p>A lock has the key of {@code RedisLockRegistry}, {@code registryKey:lockKey}, so both exclude
 * each other. It belongs to a thread, which may lock it again. Other threads of the registry stay
 * out until that thread unlocks, even if the lock has expired.
 *
 * <p>With an {@code expireAfter}, or with a time in the call, a lock expires after that time, which
 * restarts when its thread locks again. Without either, or with a scheduler for renewal, it is
 * renewed until it is unlocked, or until a garbage collection after the end of its thread. An
 * expiry of more than 24 h needs Redis.
 */
public abstract class AbstractFencelockLockRegistry {
  /** The default expiry of {@code RedisLockRegistry}. */
  private static final Duration DEFAULT_TTL = Duration.ofSeconds(60);

  private static final Duration MIN_TTL = Duration.ofMillis(50);
  private static final Duration MAX_RENEWED_TTL = Duration.ofHours(1);

  private final Client client;
  private final String registryKey;
  private final Holds holds = new Holds();
  private volatile boolean hasScheduler;

  final LocalLocks localLocks = new LocalLocks();
  final KeyCheck keyCheck;

  /** The registry's expiry for locks; null if locks are renewed, unless a call passes its own time. */
  private final Duration expireAfter;

  AbstractFencelockLockRegistry(Object redis, String registryKey) {
    this(null, redis, registryKey);
  }

  AbstractFencelockLockRegistry(Object redis, String registryKey, Duration expireAfter) {
    this(validTtl(expireAfter), redis, registryKey);
  }

  private AbstractFencelockLockRegistry(Duration expireAfter, Object redis, String registryKey) {
    Assert.notNull(registryKey, "the registryKey is null; give the text before each lock's key");
    this.expireAfter = expireAfter;
    this.client = Fencelock.shared(redis);
    this.keyCheck = new KeyCheck(redis, client);
    this.registryKey = registryKey;
  }

  /**
   * Returns the fencing token of a lock that this thread holds.
   *
   * @throws IllegalMonitorStateException if this thread has not locked it
   */
  public long getFence(Object lockKey) {
    return threadLock(nameOf(lockKey)).getFence();
  }

  /** Turns renewal on for later locks. fencelock renews them itself, so the scheduler is not used. */
  public void setRenewalTaskScheduler(TaskScheduler renewalTaskScheduler) {
    hasScheduler = renewalTaskScheduler != null || hasScheduler;
  }

  /**
   * Renews a lock that a thread of this registry holds, for the registry's {@code expireAfter}.
   *
   * @throws IllegalStateException if no thread holds it
   */
  public void renewLock(Object lockKey) {
    renewLock(lockKey, ttl());
  }

  /** Makes a lock expire after this time. Only Redis can move an expiry to an earlier time. */
  public void renewLock(Object lockKey, Duration ttl) {
    String name = nameOf(lockKey);
    Hold hold = localLocks.holdOf(name);
    String failure = "Could not renew mutex at " + lockKey + "; ";
    Assert.state(hold != null, () -> failure + threadLock(name) + " can't be renewed, as it is not held");
    try {
      hold.expireAfter(validTtl(ttl));
    } catch (LockLostException | NotHeldException ended) {
      throw new IllegalStateException(failure + ended.getMessage(), ended);
    } catch (FencelockException failed) {
      throw new DataAccessResourceFailureException(failed.getMessage(), failed);
    }
  }

  /** Does nothing, as the registry keeps no state for unused locks. */
  public void expireUnusedOlderThan(long age) {}

  @Override
  public String toString() {
    return getClass().getSimpleName() + "(" + registryKey + ")";
  }

  String nameOf(Object lockKey) {
    Assert.isInstanceOf(String.class, lockKey, "the key of a lock must be a String");
    return registryKey + ":" + lockKey;
  }

  /** Returns the TTL for calls that don't pass one. */
  Duration ttl() {
    return expireAfter == null ? DEFAULT_TTL : expireAfter;
  }

  /** Returns the lock for calls that don't pass a TTL. */
  ThreadLock threadLock(String name) {
    return expireAfter == null ? renewedLock(name, DEFAULT_TTL) : threadLock(name, expireAfter);
  }

  ThreadLock threadLock(String name, Duration ttl) {
    Duration time = validTtl(ttl);
    return hasScheduler
        ? renewedLock(name, time)
        : client.lock(name).asDropIn().renew(false).ttl(time).reentrant(holds);
  }

  private ThreadLock renewedLock(String name, Duration ttl) {
    boolean isTooLong = ttl.compareTo(MAX_RENEWED_TTL) > 0;
    return client.lock(name).asDropIn().ttl(isTooLong ? MAX_RENEWED_TTL : ttl).reentrant(holds);
  }

  private static Duration validTtl(Duration ttl) {
    Assert.isTrue(ttl.compareTo(Duration.ZERO) > 0, () -> "the expiry is " + ttl + "; give more than zero");
    return ttl.compareTo(MIN_TTL) < 0 ? MIN_TTL : ttl;
  }
}
