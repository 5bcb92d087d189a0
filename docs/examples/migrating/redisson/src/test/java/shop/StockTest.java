package shop;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.Test;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

class StockTest {
  @Test
  void noPieceIsSoldTwice() throws Exception {
    Config config = new Config();
    config.useSingleServer().setAddress("redis://127.0.0.1:" + System.getenv("REDIS_PORT")).setTimeout(60_000);
    RedissonClient redisson = Redisson.create(config);
    ExecutorService buyers = Executors.newFixedThreadPool(8);
    try {
      redisson.getAtomicLong("lamp").set(21);
      Callable<Boolean> buyPair = () -> new Stock(redisson).sell("lamp", 2);
      int pairs = 0;
      for (Future<Boolean> sale : buyers.invokeAll(Collections.nCopies(30, buyPair))) {
        pairs += sale.get() ? 1 : 0;
      }
      assertEquals(10, pairs);
      assertEquals(1, redisson.getAtomicLong("lamp").get());
    } finally {
      buyers.shutdown();
      redisson.shutdown();
    }
  }
}
