package shop;

import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.integration.support.locks.DistributedLock;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.stereotype.Service;

@Service
public record Accounts(LockRegistry<DistributedLock> locks, StringRedisTemplate redis) {
  /** Adds to an account, and returns its new balance. */
  public long deposit(String account, long cents) throws InterruptedException {
    return locks.executeLocked(account, () -> {
      String before = redis.opsForValue().get("balance:" + account);
      long balance = (before == null ? 0 : Long.parseLong(before)) + cents;
      redis.opsForValue().set("balance:" + account, Long.toString(balance));
      return balance;
    });
  }
}
