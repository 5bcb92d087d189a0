import com.zaxxer.hikari.HikariDataSource;
import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.shedlock.FencelockLockProvider;
import io.github.fencelock.spring.integration.FencelockLockRegistry;
import java.net.URI;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.locks.Lock;
import java.util.function.Consumer;
import java.util.function.Function;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.integration.redis.util.RedisLockRegistry;

/** The drop-ins of docs/migrate/java.md, and the libraries that they replace. They only take part in M1. */
final class DropIns {
  private static final Duration AT_MOST = Duration.ofSeconds(10);

  private DropIns() {}

  private record FreshPeer(String name, Consumer<String> pair, Runnable end) implements Peer {
    @Override
    public String features() {
      return "name=" + name + " ops=fresh";
    }

    @Override
    public void fresh(String lock) {
      pair.accept(lock);
    }

    @Override
    public void close() {
      end.run();
    }
  }

  static Peer peer(String name, String url) throws InterruptedException {
    switch (name) {
      case "redisson-drop-in":
        Config config = new Config();
        config.useSingleServer().setAddress(url);
        RedissonClient redisson = Redisson.create(config);
        return new FreshPeer(
            name, locking(lock -> Fencelock.shared(redisson).lock(lock).reentrant()), redisson::shutdown);
      case "spring-integration":
        return onLettuce(name, url, redis -> locking(new RedisLockRegistry(redis, "shop")::obtain));
      case "spring-integration-drop-in":
        return onLettuce(name, url, redis -> locking(new FencelockLockRegistry(redis, "shop")::obtain));
      case "shedlock-redis":
        return onLettuce(name, url, redis -> running(new RedisLockProvider(redis)));
      case "shedlock-redis-drop-in":
        return onLettuce(name, url, redis -> running(new FencelockLockProvider(redis)));
      case "shedlock-jdbc":
        HikariDataSource pool = new HikariDataSource();
        return new FreshPeer(name, running(ShedLockPeer.jdbcProvider(pool, url)), pool::close);
      case "shedlock-jdbc-drop-in":
        Client client = Fencelock.connect(url);
        return new FreshPeer(name, running(new FencelockLockProvider(client, "default")), client::close);
      default:
        throw new IllegalArgumentException("no such contender: " + name);
    }
  }

  private static Peer onLettuce(String name, String url, Function<LettuceConnectionFactory, Consumer<String>> pair) {
    URI server = URI.create(url);
    LettuceConnectionFactory redis = new LettuceConnectionFactory(server.getHost(), server.getPort());
    redis.start();
    return new FreshPeer(name, pair.apply(redis), redis::destroy);
  }

  private static Consumer<String> locking(Function<String, Lock> obtain) {
    return name -> {
      Lock lock = obtain.apply(name);
      lock.lock();
      lock.unlock();
    };
  }

  /** Makes the calls that ShedLock makes around one run of a job. */
  private static Consumer<String> running(LockProvider provider) {
    return name ->
        provider.lock(new LockConfiguration(Instant.now(), name, AT_MOST, Duration.ZERO)).orElseThrow().unlock();
  }
}
