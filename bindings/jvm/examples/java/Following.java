import io.github.fencelock.Client;
import io.github.fencelock.Election;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Holder;
import io.github.fencelock.LeaderWatch;
import io.github.fencelock.Lease;

void main() throws InterruptedException {
  try (Client client = Fencelock.connect()) {
    Election election = client.election("router").label("10.0.0.7:8080").outlastOutage(true);
    LeaderWatch watch = election.watch();
    IO.println(watch.next().map(Holder::getLabel).orElse("nobody") + " leads");
    try (Lease lease = election.campaign()) {
      IO.println(watch.next().map(Holder::getLabel).orElse("nobody") + " leads");
      IO.println("writing with fencing token " + lease.getFence());
    }
  }
}
