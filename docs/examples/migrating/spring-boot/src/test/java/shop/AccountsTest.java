package shop;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;

@SpringBootTest
class AccountsTest {
  @Autowired Accounts accounts;

  @Test
  void noDepositIsLost() throws Exception {
    ExecutorService customers = Executors.newFixedThreadPool(8);
    Callable<Long> deposit = () -> accounts.deposit("ada", 100);
    customers.invokeAll(Collections.nCopies(50, deposit));
    customers.shutdown();
    assertEquals(5000, accounts.deposit("ada", 0));
  }
}
