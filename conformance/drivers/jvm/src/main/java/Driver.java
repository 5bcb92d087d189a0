import io.github.fencelock.AcquireTimeoutException;
import io.github.fencelock.Client;
import io.github.fencelock.ClientOptions;
import io.github.fencelock.Credentials;
import io.github.fencelock.Election;
import io.github.fencelock.Every;
import io.github.fencelock.FencedFile;
import io.github.fencelock.Fencelock;
import io.github.fencelock.FencelockException;
import io.github.fencelock.Holder;
import io.github.fencelock.Inspection;
import io.github.fencelock.Job;
import io.github.fencelock.LeaderWatch;
import io.github.fencelock.Lease;
import io.github.fencelock.Leases;
import io.github.fencelock.Lock;
import io.github.fencelock.LockLostException;
import io.github.fencelock.Locks;
import io.github.fencelock.Once;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.URLDecoder;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;

/** Drives fencelock's Java API: a thread for each request. See ../../../../../README.md. */
final class Driver {
  private static final Map<String, Client> CLIENTS = new ConcurrentHashMap<>();
  private static final Map<String, Lease> LEASES = new ConcurrentHashMap<>();
  private static final Map<String, Leases> SETS = new ConcurrentHashMap<>();
  private static final Map<String, Thread> THREADS = new ConcurrentHashMap<>();
  private static final Map<String, LeaderWatch> WATCHES = new ConcurrentHashMap<>();
  private static final Map<String, FencedFile> FILES = new ConcurrentHashMap<>();
  /** The running jobs. Completing one with true fails it, and with false finishes it. */
  private static final Map<String, CompletableFuture<Boolean>> JOBS = new ConcurrentHashMap<>();

  private final String number;
  private final String op;
  private final Map<String, String> args = new HashMap<>();

  /** The error of a scope's own body. */
  private static final class BodyFailed extends RuntimeException {
    private static final long serialVersionUID = 1;
  }

  private Driver(String line) {
    String[] words = line.split(" ");
    number = words[0];
    op = words[1];
    for (int i = 2; i < words.length; i++) {
      String[] pair = words[i].split("=", 2);
      args.put(pair[0], URLDecoder.decode(pair[1].replace("+", "%2B"), StandardCharsets.UTF_8));
    }
  }

  public static void main(String[] arguments) throws IOException {
    Log.configure();
    BufferedReader lines =
        new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line = lines.readLine(); line != null; line = lines.readLine()) {
      Driver request = new Driver(line);
      if (request.op.equals("exit")) {
        writeLine(request.number + " ok");
        break;
      }
      Thread thread = new Thread(request::respond);
      thread.setDaemon(true);
      // Registered before the thread starts, so that a cancel on the next line finds it.
      THREADS.put(request.number, thread);
      thread.start();
    }
    System.exit(0);
  }

  private static synchronized void writeLine(String line) {
    System.out.println(line);
  }

  private static String encode(String text) {
    return URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20");
  }

  private void respond() {
    String response;
    try {
      response = "ok " + execute();
    } catch (FencelockException error) {
      response = errorResponse(error) + (args.containsKey("set") ? fieldsForSet(error) : "");
    } catch (BodyFailed failed) {
      response = "err usage message=failed";
    } catch (InterruptedException interrupted) {
      response = "err cancelled";
    } catch (Exception error) {
      response = "err usage message=" + encode(error.toString());
    }
    THREADS.remove(number);
    writeLine(number + " " + response.strip());
  }

  /** Derives an error's kind from its class, such as acquire_timeout from AcquireTimeoutException. */
  private static String kind(FencelockException error) {
    String name = error.getClass().getSimpleName().replace("Exception", "");
    return switch (name) {
      case "LockLost" -> "lost";
      case "AcquireCancelled" -> "cancelled";
      default -> name.replaceAll("(?<=.)([A-Z])", "_$1").toLowerCase(Locale.ROOT);
    };
  }

  private static String errorResponse(FencelockException error) {
    String loss =
        error instanceof LockLostException lost
            ? " loss=" + lost.getReason().name().toLowerCase(Locale.ROOT)
            : "";
    var holder = error instanceof AcquireTimeoutException timeout ? timeout.getHolder() : null;
    return String.format(
        "err %s code=%d message=%s%s%s retryable=%d ambiguous=%d",
        kind(error),
        error.getCode(),
        encode(error.getMessage()),
        loss,
        holder == null ? "" : " label=" + encode(holder.getLabel()) + " fence=" + holder.getFence().orElse(0L),
        digit(error.isRetryable()),
        digit(error.isAmbiguous()));
  }

  private static String fieldsForSet(FencelockException error) {
    String lock = error.getLock() == null ? "" : " lock=" + encode(error.getLock());
    return lock + " cause=" + digit(error.getCause() instanceof BodyFailed);
  }

  private static int digit(boolean is) {
    return is ? 1 : 0;
  }

  private Duration millis(String key, long otherwise) {
    return Duration.ofMillis(args.containsKey(key) ? Long.parseLong(args.get(key)) : otherwise);
  }

  private Client client() {
    return CLIENTS.get(args.get("client"));
  }

  private Lease lease() {
    return LEASES.get(args.get("lease"));
  }

  /** Returns the request's set; null if it names none. */
  private Leases set() {
    return SETS.get(args.getOrDefault("set", ""));
  }

  private Lock lock() {
    return withOptions(client().lock(args.get("name")));
  }

  private Lock withOptions(Lock plain) {
    Lock lock =
        (args.containsKey("ttl") ? plain.ttl(millis("ttl", 0)) : plain)
            .renew(!"0".equals(args.get("renew")))
            .label(args.getOrDefault("label", ""))
            .minReplicas(Integer.parseInt(args.getOrDefault("min_replicas", "0")))
            .confirmRelease(!"0".equals(args.get("confirm_release")))
            .outlastOutage("1".equals(args.get("outlast_outage")))
            .shared(args.containsKey("shared"));
    if (args.containsKey("group")) {
      lock = lock.group(args.get("group"));
    }
    if (args.containsKey("slots")) {
      lock = lock.slots(Integer.parseInt(args.get("slots")));
    }
    if (args.containsKey("linger")) {
      lock = lock.linger(millis("linger", 0));
    }
    return args.containsKey("max_hold") ? lock.maxHold(millis("max_hold", 0)) : lock;
  }

  private Lease acquire() throws InterruptedException {
    return args.containsKey("timeout") ? lock().acquire(millis("timeout", 0)) : lock().acquire();
  }

  private static String leaseFields(Lease lease) {
    long at = Clock.bootNanos();
    return String.format(
        "at=%d fence=%d remaining=%d replicas=%d slot=%d waited=%d",
        at,
        lease.getFence(),
        lease.getRemaining().toNanos(),
        lease.getReplicas(),
        lease.getSlot(),
        lease.getWaited().toNanos());
  }

  private String storeLease(Lease lease) {
    return storeLease(lease, args.get("lease"));
  }

  private String storeLease(Lease lease, String name) {
    LEASES.put(name, lease);
    String response = leaseFields(lease);
    if (args.containsKey("unwatched")) {
      return response;
    }
    lease.onLost(
        reason ->
            writeLine(
                String.format(
                    "! lost lease=%s reason=%s at=%d",
                    name, reason.name().toLowerCase(Locale.ROOT), Clock.bootNanos())));
    return response;
  }

  private void together() throws InterruptedException {
    Locks both = client().lockAll(lock(), client().lock(args.get("with")));
    Leases leases =
        args.containsKey("timeout") ? both.acquire(millis("timeout", 0)) : both.acquire();
    storeLease(leases.get(0), args.get("lease"));
    storeLease(leases.get(1), args.get("other"));
  }

  private void setSection() throws InterruptedException {
    Lock[] locks = new Lock[Integer.parseInt(args.get("n"))];
    for (int at = 0; at < locks.length; at++) {
      locks[at] = client().lock(args.get("name") + at).ttl(millis("ttl", 0));
    }
    client().lockAll(locks).acquire().close();
  }

  private void setScope() throws InterruptedException {
    String name = args.get("set");
    List<Lock> locks = Arrays.stream(args.get("names").split(",")).map(client()::lock).map(this::withOptions).toList();
    try (Leases leases = client().lockAll(locks).acquire()) {
      SETS.put(name, leases);
      for (int at = 0; at < leases.size(); at++) {
        LEASES.put(name + "." + at, leases.get(at));
      }
      leases.onLostLock((reason, lock) -> writeLine(String.format(
          "! set_lost set=%s lock=%s reason=%s", name, encode(lock), reason.name().toLowerCase(Locale.ROOT))));
      CompletableFuture<Boolean> end = new CompletableFuture<>();
      JOBS.put(name, end);
      writeLine(String.format("! working lease=%s fence=%d", name, leases.get(0).getFence()));
      if (end.join()) {
        throw new BodyFailed();
      }
    }
  }

  private String once() throws Exception {
    String name = args.get("lease");
    Job job =
        lease -> {
          CompletableFuture<Boolean> end = new CompletableFuture<>();
          JOBS.put(name, end);
          writeLine(String.format("! working lease=%s fence=%d", name, lease.getFence()));
          if (end.get()) {
            throw new IllegalStateException("the job has failed");
          }
        };
    if (args.containsKey("every")) {
      Every every = client().every(args.get("name"), millis("every", 0));
      every = args.containsKey("ttl") ? every.ttl(millis("ttl", 0)) : every;
      return "ran=" + digit(every.run(job));
    }
    Once once = client().once(args.get("name"), args.get("tick"));
    once = args.containsKey("ttl") ? once.ttl(millis("ttl", 0)) : once;
    once = args.containsKey("timeout") ? once.timeout(millis("timeout", 0)) : once;
    return "ran=" + digit(once.run(job));
  }

  private ClientOptions clientOptions() {
    ClientOptions options = new ClientOptions().responseTimeout(millis("response_timeout", 5_000));
    options = args.containsKey("prefix") ? options.prefix(args.get("prefix")) : options;
    options = args.containsKey("lazy") ? options.lazy() : options;
    return args.containsKey("credentials") ? options.credentials(this::readCredentials) : options;
  }

  private Credentials readCredentials() throws IOException {
    List<String> lines = Files.readAllLines(Path.of(args.get("credentials")));
    return new Credentials(lines.get(0), lines.size() > 1 ? lines.get(1) : "");
  }

  private Election election() {
    Election plain = client().election(args.get("name"));
    return (args.containsKey("ttl") ? plain.ttl(millis("ttl", 0)) : plain)
        .label(args.getOrDefault("label", ""))
        .outlastOutage("1".equals(args.get("outlast_outage")));
  }

  private String execute() throws Exception {
    long at = Clock.bootNanos();
    switch (op) {
      case "hello":
        return "name=jvm can=apart,cancel,discard,each_loss,exact_cancel,release_twice";
      case "connect":
        CLIENTS.put(args.get("client"), Fencelock.connect(args.get("url"), clientOptions()));
        return "";
      case "close":
        client().close();
        return "";
      case "acquire":
        return storeLease(acquire());
      case "try":
        Optional<Lease> taken = lock().tryAcquire();
        return taken.map(this::storeLease).orElse("busy=1");
      case "together":
        together();
        return "";
      case "set_section":
        setSection();
        return "";
      case "once":
        return once();
      case "finish":
        JOBS.get(args.get("lease")).complete(args.containsKey("failed"));
        return "";
      case "cancel":
        Optional.ofNullable(THREADS.get(args.get("request"))).ifPresent(Thread::interrupt);
        return "";
      case "held":
        return leaseFields(lease()) + " held=" + digit(lease().isHeld());
      case "check":
        lease().check();
        return "";
      case "renew":
        lease().renew();
        return "";
      case "release":
        lease().release();
        return "at=" + at;
      case "leave":
        lease().close();
        return "at=" + at;
      case "drop":
        LEASES.remove(args.get("lease"));
        System.gc();
        return "at=" + at;
      case "inspect":
        return inspect(client().inspect(args.get("name")));
      case "list":
        return list();
      case "force_release":
        return "was_held=" + digit(client().forceRelease(args.get("name")));
      case "measure":
        SeriesBuffer.subscribe();
        return "";
      case "measurements":
        return "series=" + encode(SeriesBuffer.take());
      case "sections":
        return sections();
      default:
        return executeRecipe(at);
    }
  }

  /** Runs the operations that build on a lease: sets, adoption, elections and fenced writes. */
  private String executeRecipe(long at) throws InterruptedException {
    switch (op) {
      case "set_scope":
        setScope();
        return "";
      case "check_set":
        set().check();
        return "";
      case "release_set":
        set().release();
        return "";
      case "detach":
        return "at=" + at + " text=" + encode(lease().detach(args.containsKey("keep") ? millis("keep", 0) : null));
      case "adopt":
        return storeLease(client().adopt(args.get("text"), this::withOptions));
      case "campaign":
        return storeLease(election().campaign());
      case "watch":
        WATCHES.put(args.get("watch"), election().watch());
        return "";
      case "changed":
        return WATCHES.get(args.get("watch")).next().map(Driver::leaderFields).orElse("leads=0");
      case "fenced":
        return "replies=" + encode(FencedCommands.run(args, args.containsKey("lease") ? lease() : null, set()));
      case "open_file":
        FILES.put(args.get("file"), openFile(Path.of(args.get("path"))));
        return "";
      case "read_file":
        return FILES.get(args.get("file")).read()
            .map(content -> "content=" + encode(new String(content, StandardCharsets.UTF_8)))
            .orElse("missing=1");
      case "replace_file":
        FILES.get(args.get("file")).replace(args.get("content"));
        return "";
      default:
        throw new IllegalArgumentException("no such operation: " + op);
    }
  }

  private FencedFile openFile(Path path) {
    return args.containsKey("lease")
        ? new FencedFile(path, lease())
        : new FencedFile(path, Long.parseLong(args.get("fence")));
  }

  private static String leaderFields(Holder leader) {
    return "leads=1 label=" + encode(leader.getLabel()) + leader.getFence().map(fence -> " fence=" + fence).orElse("");
  }

  private static String inspect(Inspection seen) {
    String response =
        String.format("holders=%d waiters=%d", seen.getHolders().size(), seen.getWaiters());
    for (Holder first : seen.getHolders().stream().limit(1).toList()) {
      response += " foreign=" + digit(first.isForeign()) + " label=" + encode(first.getLabel());
      response += " slot=" + first.getSlot();
      response += first.getFence().map(fence -> " fence=" + fence).orElse("");
    }
    return response;
  }

  private String list() throws InterruptedException {
    String pattern = args.get("pattern");
    var locks = pattern == null ? client().list() : client().list(pattern, Integer.parseInt(args.get("limit")));
    StringBuilder text = new StringBuilder();
    for (Inspection lock : locks) {
      text.append(lock.getName() + "," + lock.getWaiters() + "," + lock.getHolders().get(0).getLabel() + ";");
    }
    return "locks=" + encode(text.toString());
  }

  private String sections() throws InterruptedException {
    StringBuilder spans = new StringBuilder();
    for (int left = Integer.parseInt(args.get("n")); left > 0; left--) {
      Lease lease = acquire();
      spans.append(lease.getFence()).append(':').append(Clock.bootNanos());
      spans.append(':').append(Clock.bootNanos()).append(left > 1 ? "," : "");
      lease.release();
    }
    return "spans=" + spans;
  }
}
