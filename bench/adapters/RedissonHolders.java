import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.client.RedisException;
import org.redisson.config.Config;

/** Redisson's RLock for bench/second_holders.py. Its watchdog renews the lock. */
public final class RedissonHolders {
  private static final String NAME = "invoice";
  private static final String FREE_NAME = "report";
  private static final long POLL_MS = 100;

  public static void main(String[] arguments) throws Exception {
    // Redisson's threads would keep the process alive after an error.
    Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
      System.err.println(error);
      System.exit(1);
    });
    List<RedissonClient> clients = List.of();
    List<RLock> locks = List.of();
    var polls = new ArrayList<Future<Boolean>>();
    var times = new CopyOnWriteArrayList<Double>();
    var threads = Executors.newCachedThreadPool();
    var requests = new BufferedReader(new InputStreamReader(System.in));
    for (String line = requests.readLine(); line != null; line = requests.readLine()) {
      String[] words = line.split(" ");
      StringBuilder reply = new StringBuilder("ok");
      switch (words[0]) {
        case "hello" -> reply.append(" version=" + Redisson.class.getPackage().getImplementationVersion());
        case "connect" -> {
          clients = Stream.of(words).skip(1).map(RedissonHolders::connect).toList();
          locks = clients.stream().map(client -> client.getLock(NAME)).toList();
        }
        case "hold" -> locks.forEach(RLock::lock);
        case "release" -> locks.forEach(lock -> reply.append(release(lock) ? " 1" : " 0"));
        case "poll" -> locks.forEach(lock -> polls.add(threads.submit(() -> poll(lock))));
        case "granted" -> {
          for (Future<Boolean> poll : polls) {
            reply.append(poll.isDone() && poll.get() ? " 1" : " 0");
          }
        }
        case "time" -> {
          RedissonClient client = clients.get(Integer.parseInt(words[1]));
          threads.submit(() -> times.add(timeFreeLock(client, System.nanoTime())));
        }
        case "join" -> {
          long begun = System.nanoTime();
          Future<RedissonClient> client = threads.submit(() -> connect(words[1]));
          polls.add(threads.submit(() -> poll(client.get().getLock(NAME))));
          threads.submit(() -> times.add(timeFreeLock(client.get(), begun)));
        }
        case "times" -> times.forEach(seconds -> reply.append(" " + seconds));
        default -> throw new IllegalArgumentException(line);
      }
      System.out.println(reply);
    }
    System.exit(0);
  }

  private static RedissonClient connect(String url) {
    Config config = new Config();
    config.useSingleServer().setAddress(url);
    return Redisson.create(config);
  }

  private static boolean release(RLock lock) {
    try {
      lock.unlock();
      return true;
    } catch (IllegalMonitorStateException | RedisException lost) {
      return false;
    }
  }

  /** Returns the seconds from {@code begunNanos} until the client gets a free lock. */
  private static double timeFreeLock(RedissonClient client, long begunNanos) throws InterruptedException {
    poll(client.getLock(FREE_NAME));
    return (System.nanoTime() - begunNanos) / 1e9;
  }

  private static boolean poll(RLock lock) throws InterruptedException {
    while (true) {
      try {
        if (lock.tryLock()) {
          return true;
        }
      } catch (RedisException serverIsDown) {
        // The next attempt follows.
      }
      Thread.sleep(POLL_MS);
    }
  }
}
