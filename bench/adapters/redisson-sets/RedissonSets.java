import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** Redisson's two MultiLocks for bench/sets.py: {@code RedissonSets locks|group CLIENTS URL}. */
public final class RedissonSets {
  private record Turn(boolean isContended, String prefix, int size, long until, long holdMs) {}

  public static void main(String[] arguments) throws Exception {
    // Redisson's threads would keep the process alive after an error.
    Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
      System.err.println(error);
      System.exit(1);
    });
    boolean isGroup = arguments[0].equals("group");
    var clients = Stream.generate(() -> connect(arguments[2])).limit(Long.parseLong(arguments[1])).toList();
    var threads = Executors.newCachedThreadPool();
    var requests = new BufferedReader(new InputStreamReader(System.in));
    for (String line = requests.readLine(); line != null; line = requests.readLine()) {
      StringBuilder reply = new StringBuilder("ok");
      if (!line.equals("hello")) {
        String[] words = line.split(" ");
        Turn turn = new Turn(words[0].equals("contended"), words[1], Integer.parseInt(words[2]),
            Long.parseLong(words[3]), Long.parseLong(words[4]));
        List<Future<String>> running = clients.stream().limit(turn.isContended() ? clients.size() : 1)
            .map(client -> threads.submit(() -> takeSets(client, isGroup, turn))).toList();
        for (Future<String> moments : running) {
          reply.append(moments.get());
        }
      }
      System.out.println(reply);
    }
    System.exit(0);
  }

  private static RedissonClient connect(String url) {
    Config config = new Config();
    // The default timeout of 3 s would fail a process that is starved of CPU during the warm-up.
    config.useSingleServer().setAddress(url).setTimeout(60_000);
    return Redisson.create(config);
  }

  private static String takeSets(RedissonClient client, boolean isGroup, Turn turn) throws InterruptedException {
    StringBuilder moments = new StringBuilder();
    for (int count = 0; count == 0 || System.nanoTime() < turn.until(); count++) {
      String set = turn.prefix() + "-" + (turn.isContended() ? 0 : count);
      List<String> names = IntStream.range(0, turn.size()).mapToObj(i -> set + "-" + i).toList();
      long requested = System.nanoTime();
      RLock lock = isGroup
          ? client.getMultiLock(turn.prefix(), new ArrayList<Object>(names))
          : client.getMultiLock(names.stream().map(client::getLock).toArray(RLock[]::new));
      lock.lock();
      long acquired = System.nanoTime();
      if (turn.holdMs() > 0) {
        Thread.sleep(turn.holdMs());
      }
      long released = System.nanoTime();
      lock.unlock();
      long ended = System.nanoTime();
      moments.append(" " + requested + " " + acquired + " " + released + " " + ended);
    }
    return moments.toString();
  }
}
