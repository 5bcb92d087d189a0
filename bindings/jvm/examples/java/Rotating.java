import io.github.fencelock.Client;
import io.github.fencelock.ClientOptions;
import io.github.fencelock.Credentials;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Lease;
import java.nio.file.Files;
import java.nio.file.Path;

public class Rotating {
  public static void main(String[] arguments) throws InterruptedException {
    ClientOptions options =
        new ClientOptions().credentials(() -> new Credentials("default", Files.readString(Path.of("token")).strip()));
    try (Client client = Fencelock.connect(System.getenv("FENCELOCK_URL"), options);
        Lease lease = client.lock("invoice-17").acquire()) {
      System.out.println("writing with fencing token " + lease.getFence());
    }
  }
}
