package io.github.fencelock.spring.integration;

import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.FencelockException;
import io.github.fencelock.Hold;
import io.github.fencelock.Holds;
import io.github.fencelock.LockLostException;
import io.github.fencelock.NotHeldException;
import io.github.fencelock.ThreadLock;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.dao.DataAccessResourceFailureException;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.util.Assert;

/**
 * What the registries for Spring Integration 6 and 7 have in common. Their interfaces differ too
 * much for one class.
 *
 * <p>A lock has the key of {@code RedisLockRegistry}, {@code registryKey:lockKey}, so both exclude
 * each other. It belongs to a thread, which may lock it again.
 *
 * <p>With an {@code expireAfter}, a lock expires after that time, which starts anew when its thread
 * locks again. Without one, or with a scheduler for renewal, it is renewed until it is unlocked.
 */
public abstract class AbstractFencelockLockRegistry {
  /** The default expiry of {@code RedisLockRegistry}. */
  private static final Duration USUAL_TTL = Duration.ofSeconds(60);

  private static final Duration SHORTEST_TTL = Duration.ofMillis(50);
  private static final Duration LONGEST_RENEWED_TTL = Duration.ofHours(1);
  private static final Duration LONGEST_TTL = Duration.ofHours(24);
  private static final int FIRST_SWEEP = 64;

  private final Client client;
  private final String registryKey;
  private final Holds holds = new Holds();

  /** The holds of all threads by their locks' names, as any thread may renew a lock. */
  private final Map<String, Hold> held = new ConcurrentHashMap<>();

  private volatile int sweepAt = FIRST_SWEEP;
  private volatile boolean renews;

  final Duration ttl;

  AbstractFencelockLockRegistry(Object redis, String registryKey) {
    this(redis, registryKey, USUAL_TTL);
    renews = true;
  }

  AbstractFencelockLockRegistry(Object redis, String registryKey, Duration expireAfter) {
    Assert.notNull(registryKey, "the registryKey is null; give the text before each lock's key");
    this.ttl = checked(expireAfter);
    this.client = Fencelock.shared(redis);
    this.registryKey = registryKey;
  }

  /**
   * Returns the fencing token of a lock that this thread holds.
   *
   * @throws IllegalMonitorStateException if this thread has not locked it
   */
  public long getFence(Object lockKey) {
    return threadLock(nameOf(lockKey), ttl).getFence();
  }

  /** Has locks renewed from now on. fencelock does so by itself, and leaves the scheduler idle. */
  public void setRenewalTaskScheduler(TaskScheduler renewalTaskScheduler) {
    renews = renewalTaskScheduler != null || renews;
  }

  /**
   * Renews a lock that a thread of this registry holds, for the registry's {@code expireAfter}.
   *
   * @throws IllegalStateException if no thread holds it
   */
  public void renewLock(Object lockKey) {
    renewLock(lockKey, ttl);
  }

  /** Renews a lock for this time, 24 h at most. Its expiry never moves to an earlier time. */
  public void renewLock(Object lockKey, Duration ttl) {
    String name = nameOf(lockKey);
    Hold hold = held.get(name);
    Assert.state(hold != null, () -> "the lock " + name + " can't be renewed, as it is not held");
    try {
      hold.renew(checked(ttl));
    } catch (LockLostException | NotHeldException ended) {
      throw new IllegalStateException(ended.getMessage(), ended);
    } catch (FencelockException failed) {
      throw new DataAccessResourceFailureException(failed.getMessage(), failed);
    }
  }

  /** Forgets expired locks that were never unlocked. Unused locks need no memory at any age. */
  public void expireUnusedOlderThan(long age) {
    held.values().removeIf(hold -> !hold.isHeld());
    sweepAt = Math.max(FIRST_SWEEP, 2 * held.size());
  }

  @Override
  public String toString() {
    return getClass().getSimpleName() + "(" + registryKey + ")";
  }

  String nameOf(Object lockKey) {
    Assert.isInstanceOf(String.class, lockKey, "the key of a lock must be a String");
    return registryKey + ":" + lockKey;
  }

  ThreadLock threadLock(String name, Duration ttl) {
    boolean isRenewed = renews;
    Duration time = checked(ttl);
    boolean isTooLong = isRenewed && time.compareTo(LONGEST_RENEWED_TTL) > 0;
    return client.lock(name).renew(isRenewed).ttl(isTooLong ? LONGEST_RENEWED_TTL : time).reentrant(holds);
  }

  void locked(String name, Hold hold) {
    if (held.size() >= sweepAt) {
      expireUnusedOlderThan(0);
    }
    held.put(name, hold);
  }

  void unlocked(String name, Hold hold) {
    held.remove(name, hold);
  }

  private static Duration checked(Duration ttl) {
    boolean fits = ttl.compareTo(Duration.ZERO) > 0 && ttl.compareTo(LONGEST_TTL) <= 0;
    Assert.isTrue(fits, () -> "the expiry is " + ttl + "; give more than zero, and 24 h at most");
    return ttl.compareTo(SHORTEST_TTL) < 0 ? SHORTEST_TTL : ttl;
  }
}
