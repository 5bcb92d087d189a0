package shop;

import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;

@Component
public class Reports {
  private final StringRedisTemplate redis;

  Reports(StringRedisTemplate redis) {
    this.redis = redis;
  }

  @Scheduled(cron = "0 0 2 * * *")
  @SchedulerLock(name = "report", lockAtLeastFor = "10m")
  public void write() {
    redis.opsForValue().increment("reports");
  }
}
