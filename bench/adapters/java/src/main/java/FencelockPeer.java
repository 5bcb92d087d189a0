import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Lease;
import io.github.fencelock.Lock;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import java.util.stream.LongStream;

/** fencelock, through its Java API. */
final class FencelockPeer implements Peer {
  private final Client client;
  private final Map<String, Lease> held = new HashMap<>();

  FencelockPeer(String url) throws InterruptedException {
    client = Fencelock.connect(url);
  }

  @Override
  public void close() {
    client.close();
  }

  @Override
  public String features() {
    return "name=fencelock-jvm ops=fresh,pair,scope,handoff,loop,flight,cycle,crowd,trickle";
  }

  @Override
  public void fresh(String name) throws InterruptedException {
    client.lock(name).acquire().close();
  }

  @Override
  public long[] pairs(String name, int count) throws InterruptedException {
    Lock lock = client.lock(name);
    long[] samples = new long[count];
    for (int i = 0; i < count; i++) {
      long start = System.nanoTime();
      lock.acquire().release();
      samples[i] = System.nanoTime() - start;
    }
    return samples;
  }

  @Override
  public long[] scopes(String name, int count) throws InterruptedException {
    Lock lock = client.lock(name).confirmRelease(false);
    long[] samples = new long[count];
    for (int i = 0; i < count; i++) {
      long start = System.nanoTime();
      lock.acquire().close();
      samples[i] = System.nanoTime() - start;
    }
    return samples;
  }

  @Override
  public long cycles(String name, long count) throws InterruptedException {
    Lock lock = client.lock(name);
    long start = System.nanoTime();
    for (long i = 0; i < count; i++) {
      lock.acquire().release();
    }
    return System.nanoTime() - start;
  }

  @Override
  public long hold(String name) throws InterruptedException {
    Lease lease = client.lock(name).acquire();
    long acquired = System.nanoTime();
    held.put(name, lease);
    return acquired;
  }

  @Override
  public long free(String name) {
    Lease lease = held.remove(name);
    long start = System.nanoTime();
    lease.release();
    return start;
  }

  @Override
  public long[] loop(String name, long until, long holdNanos) throws InterruptedException {
    Lock lock = client.lock(name);
    LongStream.Builder moments = LongStream.builder();
    for (long requested = System.nanoTime(); requested < until; requested = System.nanoTime()) {
      Lease lease = lock.acquire();
      long acquired = System.nanoTime();
      long end = acquired + holdNanos;
      for (long left = holdNanos; left > 0; left = end - System.nanoTime()) {
        LockSupport.parkNanos(left);
      }
      moments.add(requested).add(acquired).add(System.nanoTime());
      lease.release();
    }
    return moments.build().toArray();
  }

  @Override
  public long[] trickle(String name, int waiters, long gapNanos, Runnable sayWaiting) {
    Lock lock = client.lock(name);
    long[] moments = new long[3 * waiters];
    CompletableFuture<?>[] running = IntStream.range(0, waiters)
        .mapToObj(i -> {
          LockSupport.parkNanos(gapNanos);
          moments[3 * i] = System.nanoTime();
          return lock.acquireAsync().thenCompose(lease -> {
            moments[3 * i + 1] = moments[3 * i + 2] = System.nanoTime();
            return lease.releaseAsync();
          });
        })
        .toArray(CompletableFuture<?>[]::new);
    sayWaiting.run();
    CompletableFuture.allOf(running).join();
    return moments;
  }

  @Override
  public long flight(String prefix, int tasks, int sections) {
    long start = System.nanoTime();
    CompletableFuture<?>[] running = IntStream.range(0, tasks)
        .mapToObj(i -> sections(prefix + "-" + i, sections).toCompletableFuture())
        .toArray(CompletableFuture<?>[]::new);
    CompletableFuture.allOf(running).join();
    return System.nanoTime() - start;
  }

  private CompletionStage<Void> sections(String prefix, int count) {
    if (count == 0) {
      return CompletableFuture.completedFuture(null);
    }
    return client.lock(prefix + "-" + count)
        .acquireAsync()
        .thenCompose(Lease::releaseAsync)
        .thenCompose(done -> sections(prefix, count - 1));
  }
}
