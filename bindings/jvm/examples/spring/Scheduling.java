import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.shedlock.FencelockLockProvider;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

@Configuration
@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "10m")
public class Scheduling {
  @Bean
  Client locks() throws InterruptedException {
    return Fencelock.connect(System.getenv("REDIS_URL"));
  }

  @Bean
  LockProvider lockProvider(Client locks) {
    return new FencelockLockProvider(locks, "default");
  }

  @Scheduled(cron = "0 0 2 * * *")
  @SchedulerLock(name = "report", lockAtLeastFor = "1m")
  public void report() {
    System.out.println("one host writes the report");
  }
}
