import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.List;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.client.RedisException;
import org.redisson.config.Config;

/** Redisson's RLock for bench/second_holders.py. Its watchdog renews the lock. */
public final class RedissonHolders {
  private static final long POLL_MS = 100;

  public static void main(String[] arguments) throws Exception {
    // Redisson's threads would keep the process alive after an error.
    Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
      System.err.println(error);
      System.exit(1);
    });
    List<RLock> locks = List.of();
    List<Future<Boolean>> polls = List.of();
    var threads = Executors.newCachedThreadPool();
    var requests = new BufferedReader(new InputStreamReader(System.in));
    for (String line = requests.readLine(); line != null; line = requests.readLine()) {
      String[] words = line.split(" ");
      StringBuilder reply = new StringBuilder("ok");
      switch (words[0]) {
        case "hello" -> reply.append(" version=" + Redisson.class.getPackage().getImplementationVersion());
        case "connect" -> locks = Stream.of(words).skip(1).map(RedissonHolders::connect).toList();
        case "hold" -> locks.forEach(RLock::lock);
        case "release" -> locks.forEach(lock -> reply.append(release(lock) ? " 1" : " 0"));
        case "poll" -> polls = locks.stream().map(lock -> threads.submit(() -> poll(lock))).toList();
        case "granted" -> {
          for (Future<Boolean> poll : polls) {
            reply.append(poll.isDone() && poll.get() ? " 1" : " 0");
          }
        }
        default -> throw new IllegalArgumentException(line);
      }
      System.out.println(reply);
    }
    System.exit(0);
  }

  private static RLock connect(String url) {
    Config config = new Config();
    config.useSingleServer().setAddress(url);
    return Redisson.create(config).getLock("invoice");
  }

  private static boolean release(RLock lock) {
    try {
      lock.unlock();
      return true;
    } catch (IllegalMonitorStateException | RedisException lost) {
      return false;
    }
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
