import java.net.URI;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.LongStream;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.ExponentialBackoffRetry;

/** Curator's InterProcessMutex. */
final class CuratorPeer implements Peer {
  /** The session timeout, which matches the other contenders' TTL. Curator's default is 60 s. */
  private static final int SESSION_MS = 10_000;

  private final CuratorFramework client;
  private final Map<String, InterProcessMutex> known = new HashMap<>();

  CuratorPeer(String url) {
    URI parsed = URI.create(url);
    String servers = parsed.getAuthority() + parsed.getPath();
    client = CuratorFrameworkFactory.newClient(
        servers, SESSION_MS, SESSION_MS, new ExponentialBackoffRetry(100, 3));
    client.start();
  }

  @Override
  public void close() {
    client.close();
  }

  @Override
  public String features() {
    return "name=curator ops=pair,handoff,loop,cycle,crowd";
  }

  private InterProcessMutex described(String name) {
    return known.computeIfAbsent(name, path -> new InterProcessMutex(client, "/" + path));
  }

  @Override
  public long[] pairs(String name, int count) throws Exception {
    InterProcessMutex lock = described(name);
    long[] samples = new long[count];
    for (int i = 0; i < count; i++) {
      long start = System.nanoTime();
      lock.acquire();
      lock.release();
      samples[i] = System.nanoTime() - start;
    }
    return samples;
  }

  @Override
  public long cycles(String name, long count) throws Exception {
    return LongStream.of(pairs(name, (int) count)).sum();
  }

  @Override
  public long hold(String name) throws Exception {
    described(name).acquire();
    return System.nanoTime();
  }

  @Override
  public long free(String name) throws Exception {
    long start = System.nanoTime();
    described(name).release();
    return start;
  }

  @Override
  public long[] loop(String name, long until, long holdNanos) throws Exception {
    LongStream.Builder moments = LongStream.builder();
    while (System.nanoTime() < until) {
      section(described(name), holdNanos).forEach(moments::add);
    }
    return moments.build().toArray();
  }

  private static List<Long> section(InterProcessMutex lock, long holdNanos) throws Exception {
    long requested = System.nanoTime();
    lock.acquire();
    long acquired = System.nanoTime();
    for (long left = holdNanos; left > 0; left = acquired + holdNanos - System.nanoTime()) {
      LockSupport.parkNanos(left);
    }
    long released = System.nanoTime();
    lock.release();
    return List.of(requested, acquired, released);
  }

  @Override
  public long[] crowd(String name, int waiters, Runnable sayWaiting) throws Exception {
    ExecutorService threads = Executors.newFixedThreadPool(waiters);
    List<Future<List<Long>>> sections = new ArrayList<>();
    for (int i = 0; i < waiters; i++) {
      InterProcessMutex lock = new InterProcessMutex(client, "/" + name);
      sections.add(threads.submit(() -> section(lock, 0)));
    }
    sayWaiting.run();
    LongStream.Builder moments = LongStream.builder();
    for (Future<List<Long>> section : sections) {
      section.get().forEach(moments::add);
    }
    threads.shutdown();
    return moments.build().toArray();
  }
}
