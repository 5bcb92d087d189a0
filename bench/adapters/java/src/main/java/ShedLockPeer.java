import com.zaxxer.hikari.HikariDataSource;
import java.net.URI;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.FutureTask;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.LongStream;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.jdbctemplate.JdbcTemplateLockProvider;
import org.springframework.jdbc.core.JdbcTemplate;

/** ShedLock's JdbcTemplateLockProvider on the database's clock, with HikariCP's default pool. */
final class ShedLockPeer implements Peer {
  private static final Duration AT_MOST = Duration.ofSeconds(10);
  /** ShedLock can't wait, so a waiter retries after this time. */
  private static final long POLL_MS = 100;

  private final HikariDataSource pool = new HikariDataSource();
  private final LockProvider provider;
  private final Map<String, SimpleLock> held = new HashMap<>();

  ShedLockPeer(String url) {
    provider = jdbcProvider(pool, url);
  }

  /** Points the pool at the database, and creates ShedLock's table there. */
  static LockProvider jdbcProvider(HikariDataSource pool, String url) {
    URI parsed = URI.create(url);
    pool.setJdbcUrl("jdbc:postgresql://" + parsed.getHost() + ":" + parsed.getPort() + parsed.getPath());
    pool.setUsername(parsed.getUserInfo());
    JdbcTemplate jdbc = new JdbcTemplate(pool);
    jdbc.execute("CREATE TABLE IF NOT EXISTS shedlock (name varchar(64) PRIMARY KEY,"
        + " lock_until timestamp NOT NULL, locked_at timestamp NOT NULL, locked_by varchar(255) NOT NULL)");
    return new JdbcTemplateLockProvider(JdbcTemplateLockProvider.Configuration.builder()
        .withJdbcTemplate(jdbc)
        .usingDbTime()
        .build());
  }

  @Override
  public void close() {
    pool.close();
  }

  @Override
  public String features() {
    return "name=shedlock ops=pair,handoff,crowd,trickle";
  }

  @Override
  public long pollMs() {
    return POLL_MS;
  }

  private SimpleLock acquire(String name) throws InterruptedException {
    while (true) {
      Optional<SimpleLock> lock =
          provider.lock(new LockConfiguration(Instant.now(), name, AT_MOST, Duration.ZERO));
      if (lock.isPresent()) {
        return lock.get();
      }
      Thread.sleep(POLL_MS);
    }
  }

  @Override
  public long[] pairs(String name, int count) throws InterruptedException {
    long[] samples = new long[count];
    for (int i = 0; i < count; i++) {
      long start = System.nanoTime();
      acquire(name).unlock();
      samples[i] = System.nanoTime() - start;
    }
    return samples;
  }

  @Override
  public long hold(String name) throws InterruptedException {
    held.put(name, acquire(name));
    return System.nanoTime();
  }

  @Override
  public long free(String name) {
    SimpleLock lock = held.remove(name);
    long start = System.nanoTime();
    lock.unlock();
    return start;
  }

  private long[] section(String name) throws InterruptedException {
    long requested = System.nanoTime();
    SimpleLock lock = acquire(name);
    long acquired = System.nanoTime();
    lock.unlock();
    return new long[] {requested, acquired, acquired};
  }

  @Override
  public long[] trickle(String name, int waiters, long gapNanos, Runnable sayWaiting) throws Exception {
    List<FutureTask<long[]>> sections = new ArrayList<>();
    for (int i = 0; i < waiters; i++) {
      LockSupport.parkNanos(gapNanos);
      FutureTask<long[]> section = new FutureTask<>(() -> section(name));
      new Thread(section).start();
      sections.add(section);
    }
    sayWaiting.run();
    LongStream.Builder moments = LongStream.builder();
    for (FutureTask<long[]> section : sections) {
      Arrays.stream(section.get()).forEach(moments::add);
    }
    return moments.build().toArray();
  }
}
