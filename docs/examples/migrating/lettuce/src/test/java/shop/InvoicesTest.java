package shop;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.junit.jupiter.api.Test;

class InvoicesTest {
  @Test
  void eachInvoiceHasItsOwnNumber() throws Exception {
    int port = Integer.parseInt(System.getenv("REDIS_PORT"));
    ExecutorService clerks = Executors.newFixedThreadPool(8);
    try (RedisClient redis = RedisClient.create(RedisURI.Builder.redis("127.0.0.1", port).withDatabase(3).build());
        Invoices invoices = new Invoices(redis)) {
      Callable<Long> write = invoices::nextNumber;
      clerks.invokeAll(Collections.nCopies(50, write));
      assertEquals(51, invoices.nextNumber());
    } finally {
      clerks.shutdown();
    }
  }
}
