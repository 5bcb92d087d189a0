import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.stream.IntStream;
import org.redisson.Redisson;
import org.redisson.api.RFuture;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** Redisson's RLock in bench/incident.py, which describes the requests. */
public final class RedissonIncident {
  private static final long PENDING = 0;
  private static final long FAILED = -1;
  // Stands for the owning thread in asynchronous calls. One is enough, as all locks differ.
  private static final long OWNER = 1;
  // Each awaited lock takes a subscription, and the default pool has 50 connections with 5 each.
  private static final int SUBSCRIPTIONS_PER_CONNECTION = 1000;

  private final RedissonClient client;
  private final Map<String, List<RLock>> held = new HashMap<>();
  private final List<CompletableFuture<Long>> pairs = new ArrayList<>();

  private RedissonIncident(RedissonClient client) {
    this.client = client;
  }

  /** The arguments are the TTL in ms and the server's URL. */
  public static void main(String[] arguments) throws IOException {
    Config config = new Config();
    config.setLockWatchdogTimeout(Long.parseLong(arguments[0]));
    config.useSingleServer()
        .setAddress(arguments[1])
        .setSubscriptionsPerConnection(SUBSCRIPTIONS_PER_CONNECTION);
    RedissonIncident adapter = new RedissonIncident(Redisson.create(config));
    try (BufferedReader requests = new BufferedReader(new InputStreamReader(System.in))) {
      requests.lines().forEach(line -> System.out.println(adapter.answer(line.split(" "))));
    } finally {
      adapter.client.shutdown();
    }
  }

  private String answer(String[] words) {
    StringBuilder reply = new StringBuilder("ok");
    switch (words[0]) {
      case "hold" -> {
        held.put(words[1], locks(words[1], words[2]));
        callAll(held.get(words[1]), lock -> lock.lockAsync(OWNER));
      }
      case "free" -> callAll(held.get(words[1]), lock -> lock.unlockAsync(OWNER));
      case "start" -> locks(words[1], words[2]).forEach(lock -> pairs.add(pair(lock)));
      case "ends" -> pairs.forEach(pair -> reply.append(' ').append(pair.getNow(PENDING)));
      default -> { }
    }
    return reply.toString();
  }

  private List<RLock> locks(String prefix, String count) {
    return IntStream.range(0, Integer.parseInt(count))
        .mapToObj(i -> client.getLock(prefix + "-" + i))
        .toList();
  }

  private static void callAll(List<RLock> locks, Function<RLock, RFuture<Void>> call) {
    var calls = locks.stream().map(lock -> call.apply(lock).toCompletableFuture()).toList();
    calls.forEach(CompletableFuture::join);
  }

  private static CompletableFuture<Long> pair(RLock lock) {
    return lock.lockAsync(OWNER)
        .thenCompose(locked -> lock.unlockAsync(OWNER))
        .thenApply(unlocked -> System.nanoTime())
        .exceptionally(error -> {
          System.err.println(error);
          return FAILED;
        })
        .toCompletableFuture();
  }
}
