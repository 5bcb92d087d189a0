import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.TimeUnit;
import java.util.function.IntFunction;
import org.redisson.Redisson;
import org.redisson.api.RPermitExpirableSemaphore;
import org.redisson.api.RReadWriteLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/**
 * Many callers of one process that share a lock: `Sharing fencelock|redisson readers|slots URL`. Each line on the
 * standard input, `callers rounds`, is answered by how many sections they did in a second.
 */
final class Sharing {
  private static final int SLOTS = 10;

  private Sharing() {}

  public static void main(String[] arguments) throws InterruptedException {
    boolean reads = arguments[1].equals("readers");
    if (arguments[0].equals("fencelock")) {
      try (Client client = Fencelock.connect(arguments[2])) {
        var lock = reads ? client.lock("shared").shared(true) : client.lock("shared").slots(SLOTS);
        answer(caller -> lock.acquireAsync().thenCompose(lease -> lease.releaseAsync()));
      }
      return;
    }
    Config config = new Config();
    config.useSingleServer().setAddress(arguments[2]).setTimeout(60_000);
    RedissonClient client = Redisson.create(config);
    RReadWriteLock lock = client.getReadWriteLock("shared");
    RPermitExpirableSemaphore slots = client.getPermitExpirableSemaphore("slots");
    slots.trySetPermits(SLOTS);
    answer(
        caller ->
            reads
                ? lock.readLock()
                    .lockAsync(caller)
                    .thenCompose(locked -> lock.readLock().unlockAsync(caller))
                : slots.acquireAsync(10, TimeUnit.SECONDS).thenCompose(slots::releaseAsync));
    client.shutdown();
  }

  private static void answer(IntFunction<CompletionStage<Void>> section) {
    var requests = new java.util.Scanner(System.in);
    while (requests.hasNextInt()) {
      int callers = requests.nextInt();
      int rounds = requests.nextInt();
      long start = System.nanoTime();
      List<CompletableFuture<Void>> running = new ArrayList<>();
      for (int caller = 0; caller < callers; caller++) {
        running.add(repeat(section, caller, rounds));
      }
      CompletableFuture.allOf(running.toArray(CompletableFuture[]::new)).join();
      System.out.println(callers * (long) rounds * 1_000_000_000 / (System.nanoTime() - start));
    }
  }

  private static CompletableFuture<Void> repeat(
      IntFunction<CompletionStage<Void>> section, int caller, int rounds) {
    if (rounds == 0) {
      return CompletableFuture.completedFuture(null);
    }
    return section.apply(caller)
        .toCompletableFuture()
        .thenComposeAsync(done -> repeat(section, caller, rounds - 1));
  }
}
