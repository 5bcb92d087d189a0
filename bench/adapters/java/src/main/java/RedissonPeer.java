import com.sun.management.OperatingSystemMXBean;
import java.lang.management.ManagementFactory;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import java.util.function.IntFunction;
import java.util.stream.LongStream;
import org.redisson.Redisson;
import org.redisson.api.RFuture;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** Redisson's RLock as its users take it: lock() without a lease time, renewed by its watchdog. */
final class RedissonPeer implements Peer {
  private static final long TTL_MS = 10_000;
  // Each lock() leaves a timer that fires after a third of the TTL, and repeats for ever if a lock
  // is held then. The warm-up's timers must expire, so that they don't affect the results.
  private static final long SETTLE_MS = TTL_MS / 3 + 500;
  private static final int AT_ONCE = 1000;

  private final String url;
  private RedissonClient client;
  private final Map<String, RLock> known = new HashMap<>();
  private RLock[] kept = {};

  RedissonPeer(String url) {
    this.url = url;
    connect(TTL_MS);
  }

  private void connect(long ttlMs) {
    Config config = new Config();
    // The TTL of a lock that the watchdog renews.
    config.setLockWatchdogTimeout(ttlMs);
    // The default timeout of 3 s would fail a process that is starved of CPU during the warm-up.
    config.useSingleServer().setAddress(url).setTimeout(60_000);
    client = Redisson.create(config);
  }

  @Override
  public void close() {
    client.shutdown();
  }

  @Override
  public String features() {
    return "name=redisson ops=fresh,pair,handoff,loop,flight,cycle,crowd,keep settle_ms=" + SETTLE_MS;
  }

  private RLock described(String name) {
    return known.computeIfAbsent(name, client::getLock);
  }

  @Override
  public void fresh(String name) {
    RLock lock = client.getLock(name);
    lock.lock();
    lock.unlock();
  }

  @Override
  public long[] pairs(String name, int count) {
    return pairs(described(name), count);
  }

  private static long[] pairs(RLock lock, int count) {
    long[] samples = new long[count];
    for (int i = 0; i < count; i++) {
      long start = now();
      lock.lock();
      lock.unlock();
      samples[i] = now() - start;
    }
    return samples;
  }

  @Override
  public long cycles(String name, long count) {
    RLock lock = described(name);
    long start = now();
    for (long i = 0; i < count; i++) {
      lock.lock();
      lock.unlock();
    }
    return now() - start;
  }

  @Override
  public long hold(String name) {
    described(name).lock();
    return now();
  }

  @Override
  public long free(String name) {
    RLock held = described(name);
    long start = now();
    held.unlock();
    return start;
  }

  @Override
  public long[] loop(String name, long until, long holdNanos) {
    RLock lock = described(name);
    LongStream.Builder moments = LongStream.builder();
    for (long requested = now(); requested < until; requested = now()) {
      lock.lock();
      long acquired = now();
      long end = acquired + holdNanos;
      for (long left = holdNanos; left > 0; left = end - now()) {
        LockSupport.parkNanos(left);
      }
      moments.add(requested).add(acquired).add(now());
      lock.unlock();
    }
    return moments.build().toArray();
  }

  // The methods below use Redisson's asynchronous calls, in which a number stands for the thread
  // that owns the lock.

  @Override
  public long[] crowd(String name, int waiters, Runnable sayWaiting) {
    RLock lock = described(name);
    long[] moments = new long[3 * waiters];
    CompletableFuture<?>[] running = started(waiters, i -> {
      moments[3 * i] = now();
      return lock.lockAsync(i).thenCompose(locked -> {
        moments[3 * i + 1] = moments[3 * i + 2] = now();
        return lock.unlockAsync(i);
      });
    });
    sayWaiting.run();
    CompletableFuture.allOf(running).join();
    return moments;
  }

  @Override
  public long flight(String prefix, int tasks, int sections) {
    long start = now();
    CompletableFuture.allOf(started(tasks, i -> sections(prefix + "-" + i, i, sections))).join();
    return now() - start;
  }

  private CompletionStage<Void> sections(String prefix, long owner, int count) {
    if (count == 0) {
      return CompletableFuture.completedFuture(null);
    }
    RLock lock = client.getLock(prefix + "-" + count);
    return lock.lockAsync(owner)
        .thenCompose(locked -> lock.unlockAsync(owner))
        .thenCompose(unlocked -> sections(prefix, owner, count - 1));
  }

  private static CompletableFuture<?>[] started(int tasks, IntFunction<CompletionStage<?>> task) {
    CompletableFuture<?>[] running = new CompletableFuture<?>[tasks];
    Arrays.setAll(running, i -> task.apply(i).toCompletableFuture());
    return running;
  }

  /** Redisson's watchdog renews these leases. */
  @Override
  public void keep(String name, int leases, long ttlMs) {
    // The watchdog's timeout is a setting of the client, so a new TTL needs a new client.
    client.shutdown();
    known.clear();
    connect(ttlMs);
    kept = new RLock[leases];
    Arrays.setAll(kept, i -> client.getLock(name + ":" + i));
    long owner = Thread.currentThread().threadId();
    inParts(kept, lock -> lock.lockAsync(owner));
  }

  @Override
  public long[] kept(long ms) throws InterruptedException {
    var process = ManagementFactory.getPlatformMXBean(OperatingSystemMXBean.class);
    long start = now();
    long busy = process.getProcessCpuTime();
    Thread.sleep(ms);
    long wall = now() - start;
    busy = process.getProcessCpuTime() - busy;
    long owner = Thread.currentThread().threadId();
    return new long[] {wall, busy, inParts(kept, lock -> lock.unlockAsync(owner))};
  }

  /** Applies the call to the locks in batches, and returns how many calls failed on a lost lock. */
  private static long inParts(RLock[] locks, Function<RLock, RFuture<Void>> call) {
    long lost = 0;
    for (int first = 0; first < locks.length; first += AT_ONCE) {
      RLock[] part = Arrays.copyOfRange(locks, first, Math.min(first + AT_ONCE, locks.length));
      for (RFuture<Void> one : Arrays.stream(part).map(call).toList()) {
        try {
          one.toCompletableFuture().join();
        } catch (CompletionException failure) {
          if (!(failure.getCause() instanceof IllegalMonitorStateException)) {
            throw failure;
          }
          lost++;
        }
      }
    }
    return lost;
  }

  /** Returns CLOCK_MONOTONIC, which HotSpot's nanoTime reads on Linux without an offset. */
  private static long now() {
    return System.nanoTime();
  }
}
