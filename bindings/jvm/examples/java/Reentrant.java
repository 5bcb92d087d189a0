import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.ThreadLock;

void main() throws InterruptedException {
  try (Client client = Fencelock.connect()) {
    ThreadLock lock = client.lock("invoice-17").reentrant();
    lock.lock();
    try {
      IO.println("writing with fencing token " + lock.getFence());
      lock.getHold().check(); // throws LockLostException if the lock was lost
    } finally {
      lock.unlock();
    }
  }
}
