// Shares a lock with Curator's InterProcessMutex.
import io.github.fencelock.Fencelock;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;

void main() throws Exception {
  try (var curator = CuratorFrameworkFactory.newClient("zk1:2181", new RetryOneTime(100));
      var client = Fencelock.connect("zookeeper://zk1:2181/app")) {
    curator.start();
    var old = new InterProcessMutex(curator, "/app/invoice-17");
    // Like InterProcessMutex, this lock is reentrant and belongs to a thread.
    var lock = client.lock("invoice-17").reentrant();
    lock.lock();
    try {
      IO.println("the old lock is free: " + old.acquire(1, TimeUnit.SECONDS)); // false
    } finally {
      lock.unlock();
    }
  }
}
