import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Leases;
import java.util.List;
import java.util.Set;
import redis.clients.jedis.JedisPooled;

public class Checkout {
  public static void main(String[] arguments) throws InterruptedException {
    List<String> cart = List.of("item-7", "item-2", "item-7");
    try (JedisPooled redis = new JedisPooled(System.getenv("REDIS_URL"));
        Client client = Fencelock.connect();
        Leases leases = client.lockAll(Set.copyOf(cart)).acquire()) {
      leases.onLostLock((reason, item) -> System.err.println(item + ": " + reason));
      System.out.println("writing with fencing token " + leases.get(0).getFence());
      Fencelock.fenced(redis, leases).run(
          cart.stream().map(item -> List.of("DECR", "stock:" + item)).toArray(List<?>[]::new));
    }
  }
}
