import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.FencelockException;
import io.github.fencelock.Lease;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.support.TransactionTemplate;

public class InSpring {
  public static void main(String[] arguments) throws InterruptedException {
    var source = new DriverManagerDataSource(System.getenv("JDBC_URL"));
    var jdbc = new JdbcTemplate(source);
    var transactions = new TransactionTemplate(new DataSourceTransactionManager(source));
    try (Client locks = Fencelock.connect(source.getUrl())) {
      Serving.serve(() -> {
        Lease lease = locks.lock("invoice-17").acquire();
        try {
          transactions.executeWithoutResult(status -> {
            jdbc.update("UPDATE invoice SET total = total + 5 WHERE id = 17");
            jdbc.queryForObject("SELECT fencelock.check(?, ?)", Long.class, lease.getName(), lease.getFence());
          });
        } finally {
          try {
            lease.close();
          } catch (FencelockException ignored) {
            // The commit decides, not the release.
          }
        }
      });
    }
  }
}
