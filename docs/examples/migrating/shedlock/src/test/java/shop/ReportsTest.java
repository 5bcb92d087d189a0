package shop;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.data.redis.core.StringRedisTemplate;

@SpringBootTest
class ReportsTest {
  @Autowired Reports reports;
  @Autowired StringRedisTemplate redis;

  @Test
  void aLateHostDoesNotWriteTheReportAgain() {
    reports.write();
    reports.write();
    assertEquals("1", redis.opsForValue().get("reports"));
    assertTrue(redis.getExpire("job-lock:production:report") > 300);
  }
}
