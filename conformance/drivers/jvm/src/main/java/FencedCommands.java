import io.github.fencelock.Fenced;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Lease;
import io.github.fencelock.Leases;
import java.net.URI;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Collectors;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.util.JedisURIHelper;

/** The operation `fenced`. It has a class of its own, so that only its scenarios load Jedis. */
final class FencedCommands {
  private static final int TIMEOUT_MS = 60_000;

  private FencedCommands() {}

  /** Runs the request's commands under the lease or the set, or else under its name and fence. Returns the replies. */
  static String run(Map<String, String> args, Lease lease, Leases set) {
    // Without this, SLF4J warns that Jedis has no logger.
    System.setProperty("slf4j.internal.verbosity", "ERROR");
    List<?>[] commands = Arrays.stream(args.get("commands").split(";", -1))
        .map(command -> command.isEmpty() ? List.of() : List.of(command.split(",", -1)))
        .toArray(List<?>[]::new);
    URI url = URI.create(args.get("url"));
    var config = DefaultJedisClientConfig.builder(url).timeoutMillis(TIMEOUT_MS).build();
    var builder = RedisClient.builder().hostAndPort(JedisURIHelper.getHostAndPort(url)).clientConfig(config);
    try (RedisClient redis = builder.build()) {
      Fenced data = set != null ? Fencelock.fenced(redis, set)
          : lease != null ? Fencelock.fenced(redis, lease)
          : Fencelock.fenced(redis, args.get("name"), Long.parseLong(args.get("fence")));
      data = args.containsKey("mark") ? data.mark(args.get("mark")) : data;
      return data.run(commands).stream().map(reply -> Objects.toString(reply, "nil")).collect(Collectors.joining(","));
    }
  }
}
