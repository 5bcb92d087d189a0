import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.shedlock.FencelockLockProvider;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.jdbctemplate.JdbcTemplateLockProvider;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** A host with both providers excludes hosts with either one, and leaves no lock behind. */
public class BothProviders {
  // EXAMPLE

  static LockConfiguration job() {
    return new LockConfiguration(Instant.now(), "report", Duration.ofMinutes(10), Duration.ZERO);
  }

  static void excludes(LockProvider holder, LockProvider other) {
    SimpleLock held = holder.lock(job()).orElseThrow();
    if (other.lock(job()).isPresent()) {
      throw new AssertionError("[broken promise] two hosts run the job");
    }
    held.unlock();
  }

  public static void main(String[] arguments) throws InterruptedException {
    var source = new DriverManagerDataSource(System.getenv("JDBC_URL"));
    var old = new JdbcTemplateLockProvider(source);
    try (Client locks = Fencelock.connect(source.getUrl());
        var next = new FencelockLockProvider(locks, "default")) {
      for (LockProvider one : List.of(old, next)) {
        excludes(one, both(old, next));
        excludes(both(old, next), one);
      }
    }
  }
}
