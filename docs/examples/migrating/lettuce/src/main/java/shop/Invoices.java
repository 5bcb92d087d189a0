package shop;

import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Lease;
import io.lettuce.core.RedisClient;
import io.lettuce.core.api.StatefulRedisConnection;

/** Numbers invoices without gaps. */
public final class Invoices implements AutoCloseable {
  private final StatefulRedisConnection<String, String> connection;
  private final Client locks;

  public Invoices(RedisClient redis) throws InterruptedException {
    connection = redis.connect();
    locks = Fencelock.connect(System.getenv("LOCKS_URL"));
  }

  public long nextNumber() throws InterruptedException {
    try (Lease lease = locks.lock("numbering").acquire()) {
      String last = connection.sync().get("last-invoice");
      long next = last == null ? 1 : Long.parseLong(last) + 1;
      lease.check();
      connection.sync().set("last-invoice", Long.toString(next));
      return next;
    }
  }

  @Override
  public void close() {
    locks.close();
    connection.close();
  }
}
