import io.github.fencelock.spring.boot.CurrentLease;
import io.github.fencelock.spring.boot.Locked;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

@Service
public class Invoices {
  @Locked(value = "invoice-#{#id}", timeout = "5s")
  @Transactional
  public void settle(long id) {
    System.out.println("writing with fencing token " + CurrentLease.get().getFence());
  }
}
