import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Lease;
import io.github.fencelock.Measurements;

public class Measured {
  public static void main(String[] arguments) throws InterruptedException {
    Measurements.subscribe(taken -> taken.forEach(System.out::println)); // every second
    try (Client client = Fencelock.connect();
        Lease lease = client.lock("invoice-17").group("invoices").acquire()) {
      System.out.println("writing with fencing token " + lease.getFence() + ", after " + lease.getWaited());
    }
  }
}
