import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Lease;

void main() throws InterruptedException {
  // Without a URL, connect uses the one in FENCELOCK_URL.
  try (Client client = Fencelock.connect();
      Lease lease = client.lock("invoice-17").acquire(Duration.ofSeconds(5))) {
    IO.println("writing with fencing token " + lease.getFence());
    lease.check(); // throws LockLostException if the lease was lost
  }
}
