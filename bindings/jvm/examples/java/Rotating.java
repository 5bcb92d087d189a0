import io.github.fencelock.Client;
import io.github.fencelock.ClientOptions;
import io.github.fencelock.Credentials;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Lease;

void main() throws InterruptedException {
  ClientOptions options =
      new ClientOptions().credentials(() -> new Credentials("default", Files.readString(Path.of("token")).strip()));
  try (Client client = Fencelock.connect(System.getenv("FENCELOCK_URL"), options);
      Lease lease = client.lock("invoice-17").acquire()) {
    IO.println("writing with fencing token " + lease.getFence());
  }
}
