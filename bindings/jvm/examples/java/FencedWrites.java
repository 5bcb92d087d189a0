import io.github.fencelock.Client;
import io.github.fencelock.Fenced;
import io.github.fencelock.FencedFile;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Lease;
import redis.clients.jedis.RedisClient;

void main() throws InterruptedException {
  try (RedisClient redis = RedisClient.create(System.getenv("REDIS_URL"));
      Client client = Fencelock.connect();
      Lease lease = client.lock("invoice-17").acquire()) {
    IO.println("writing with fencing token " + lease.getFence());
    Fenced data = Fencelock.fenced(redis, lease);
    List<Object> replies = data.run(
        List.of("INCRBY", "{invoice-17}:total", 5),
        List.of("RPUSH", "{invoice-17}:log", "fee"));

    FencedFile file = new FencedFile(Path.of("invoice-17.txt"), lease); // before reading
    String before = file.read().map(String::new).orElse("");
    file.replace(before + "total " + replies.getFirst() + "\n");
  }
}
