import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Lease;

void main() throws InterruptedException {
  try (Client client = Fencelock.connect()) {
    String text;
    try (Lease lease = client.lock("export-7").acquire()) {
      text = lease.detach(Duration.ofMinutes(5)); // a secret: send it with the job
    }
    // In the worker:
    try (Lease lease = client.adopt(text, lock -> lock.label("worker-3"))) {
      IO.println("writing with fencing token " + lease.getFence());
    }
  }
}
