import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Lease;
import io.github.fencelock.Measurements;

void main() throws InterruptedException {
  Measurements.subscribe(taken -> taken.forEach(IO::println)); // every second
  try (Client client = Fencelock.connect();
      Lease lease = client.lock("invoice-17").group("invoices").acquire()) {
    IO.println("writing with fencing token " + lease.getFence() + ", after " + lease.getWaited());
  }
}
