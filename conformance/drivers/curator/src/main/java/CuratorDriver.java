import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.net.URI;
import java.net.URLDecoder;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.retry.ExponentialBackoffRetry;

/**
 * Drives Curator's InterProcessMutex, a foreign client on the same nodes; its InterProcessReadWriteLock if the URL
 * has that layout. See ../README.md.
 */
public final class CuratorDriver {
  /** The remaining time to report, in ns. A Curator lock has no TTL: it lasts as long as its session. */
  private static final long REMAINING = 60_000_000_000L;

  private final Map<String, CuratorFramework> clients = new ConcurrentHashMap<>();
  private boolean readsAndWrites;
  private final Map<String, Held> leases = new ConcurrentHashMap<>();

  /** A held mutex and its dedicated thread, as only the acquiring thread may release it. */
  private record Held(InterProcessMutex mutex, ExecutorService thread) {}

  private CuratorDriver() {}

  /** Executes the requests on standard input until it closes. */
  public static void main(String[] arguments) throws IOException {
    CuratorDriver driver = new CuratorDriver();
    BufferedReader requests = new BufferedReader(new InputStreamReader(System.in));
    for (String line = requests.readLine(); line != null; line = requests.readLine()) {
      String[] words = line.strip().split(" ");
      Thread answering = new Thread(() -> driver.respond(words));
      answering.setDaemon(true);
      answering.start();
    }
    System.exit(0);
  }

  private void respond(String[] words) {
    Map<String, String> fields = new HashMap<>();
    for (int i = 2; i < words.length; i++) {
      String[] pair = words[i].split("=", 2);
      fields.put(pair[0], URLDecoder.decode(pair[1].replace("+", "%2B"), StandardCharsets.UTF_8));
    }
    String response;
    try {
      response = execute(words[1], fields);
    } catch (Exception failure) {
      String text = URLEncoder.encode(failure.toString(), StandardCharsets.UTF_8);
      response = "err foreign message=" + text.replace("+", "%20");
    }
    synchronized (System.out) {
      System.out.println(words[0] + " " + response);
    }
  }

  private String execute(String operation, Map<String, String> fields) throws Exception {
    return switch (operation) {
      case "hello" -> "ok name=curator can=";
      case "connect" -> connect(fields);
      case "acquire", "try" -> acquire(fields, operation.equals("acquire"));
      case "release" -> release(fields);
      case "sections" -> sections(fields);
      default -> "err usage message=no%20operation%20" + operation;
    };
  }

  private String connect(Map<String, String> fields) {
    URI url = URI.create(fields.get("url"));
    CuratorFramework client = CuratorFrameworkFactory.newClient(
        url.getAuthority() + url.getPath(), new ExponentialBackoffRetry(100, 3));
    client.start();
    readsAndWrites = "layout=curator-rw".equals(url.getQuery());
    clients.put(fields.get("client"), client);
    return "ok";
  }

  private InterProcessMutex mutex(Map<String, String> fields) {
    CuratorFramework client = clients.get(fields.get("client"));
    String path = "/" + fields.get("name");
    if (!readsAndWrites) {
      return new InterProcessMutex(client, path);
    }
    InterProcessReadWriteLock lock = new InterProcessReadWriteLock(client, path);
    return fields.containsKey("shared") ? lock.readLock() : lock.writeLock();
  }

  private String acquire(Map<String, String> fields, boolean waits) throws Exception {
    Held held = new Held(mutex(fields), Executors.newSingleThreadExecutor());
    long limit = waits ? Long.parseLong(fields.getOrDefault("timeout", "3600000")) : 0;
    boolean acquired = held.thread()
        .submit(() -> held.mutex().acquire(limit, TimeUnit.MILLISECONDS))
        .get();
    if (!acquired) {
      held.thread().shutdown();
      return waits ? "err acquire_timeout" : "ok busy=1";
    }
    leases.put(fields.get("lease"), held);
    return "ok at=" + now() + " remaining=" + REMAINING;
  }

  private String release(Map<String, String> fields) throws Exception {
    Held held = leases.remove(fields.get("lease"));
    long at = now();
    held.thread()
        .submit(() -> {
          held.mutex().release();
          return null;
        })
        .get();
    held.thread().shutdown();
    return "ok at=" + at;
  }

  private String sections(Map<String, String> fields) throws Exception {
    InterProcessMutex mutex = mutex(fields);
    StringBuilder spans = new StringBuilder("ok spans=");
    for (int i = Integer.parseInt(fields.get("n")); i > 0; i--) {
      mutex.acquire();
      long begun = now();
      Thread.sleep(1);
      spans.append("0:").append(begun).append(':').append(now()).append(i > 1 ? "," : "");
      mutex.release();
    }
    return spans.toString();
  }

  /** Approximates CLOCK_BOOTTIME by adding the time in suspend, which HotSpot's clock omits. */
  private static long now() {
    return System.nanoTime() + SLEPT;
  }

  private static final long SLEPT = slept();

  private static long slept() {
    try {
      String uptime = Files.readString(Path.of("/proc/uptime")).split(" ")[0];
      long apart = (long) (Double.parseDouble(uptime) * 1e9) - System.nanoTime();
      // Ignore small differences, as /proc/uptime has a resolution of only 10 ms.
      return apart > 1_000_000_000L ? apart : 0;
    } catch (IOException failure) {
      throw new UncheckedIOException(failure);
    }
  }
}
