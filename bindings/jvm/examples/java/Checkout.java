import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Leases;
import redis.clients.jedis.RedisClient;

void main() throws InterruptedException {
  List<String> cart = List.of("item-7", "item-2", "item-7");
  try (RedisClient redis = RedisClient.create(System.getenv("REDIS_URL"));
      Client client = Fencelock.connect();
      Leases leases = client.lockAll(Set.copyOf(cart)).acquire()) {
    leases.onLostLock((reason, item) -> System.err.println(item + ": " + reason));
    IO.println("writing with fencing token " + leases.get(0).getFence());
    Fencelock.fenced(redis, leases).run(
        cart.stream().map(item -> List.of("DECR", "stock:" + item)).toArray(List<?>[]::new));
  }
}
