package shop;

import java.util.concurrent.TimeUnit;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;

/** Sells each piece once, however many hosts run this. */
public record Stock(RedissonClient redisson) {
  public boolean sell(String item, int pieces) throws InterruptedException {
    RLock lock = redisson.getLock("selling:" + item);
    if (!lock.tryLock(60, 30, TimeUnit.SECONDS)) {
      throw new IllegalStateException(item + " is busy");
    }
    try {
      long left = redisson.getAtomicLong(item).get();
      if (left < pieces) {
        return false;
      }
      redisson.getAtomicLong(item).set(left - 1);
      return pieces == 1 || sell(item, pieces - 1);
    } finally {
      if (lock.isHeldByCurrentThread()) {
        lock.unlock();
      }
    }
  }
}
