import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Arrays;
import java.util.stream.Collectors;

/** The adapter's side of the line protocol (bench/README.md). */
public final class Serve {
  private final Peer peer;

  private Serve(Peer peer) {
    this.peer = peer;
  }

  /** The last argument is the server's URL. A name before it selects the contender. */
  public static void main(String[] arguments) throws Exception {
    // Close the peer after an error, too, or its threads would keep the process alive.
    String url = arguments[arguments.length - 1];
    try (Peer peer = arguments.length > 1 ? named(arguments[0], url) : peer(url)) {
      new Serve(peer).run();
    }
  }

  private static Peer named(String name, String url) throws InterruptedException {
    return name.equals("fencelock") ? new FencelockPeer(url) : DropIns.peer(name, url);
  }

  private static Peer peer(String url) {
    if (url.startsWith("postgres:")) {
      return new ShedLockPeer(url);
    }
    return url.startsWith("zookeeper:") ? new CuratorPeer(url) : new RedissonPeer(url);
  }

  /** Answers the runner until it closes our standard input. */
  private void run() throws Exception {
    BufferedReader requests = new BufferedReader(new InputStreamReader(System.in));
    for (String line = requests.readLine(); line != null; line = requests.readLine()) {
      System.out.println(answer(line.strip().split(" ")));
    }
  }

  private String answer(String[] words) throws Exception {
    long[] numbers = Arrays.stream(words).skip(2).mapToLong(Long::parseLong).toArray();
    switch (words[0]) {
      case "hello":
        return "ok " + peer.features() + " poll_ms=" + peer.pollMs();
      case "fresh":
        return listed(freshPairs(words[1], (int) numbers[0]));
      case "pair":
        return listed(peer.pairs(words[1], (int) numbers[0]));
      case "scope":
        return listed(peer.scopes(words[1], (int) numbers[0]));
      case "cycle":
        return "ok " + peer.cycles(words[1], numbers[0]);
      case "loop":
        return listed(peer.loop(words[1], numbers[0], numbers[1] * 1000));
      case "crowd":
        return listed(peer.crowd(words[1], (int) numbers[0], Serve::sayWaiting));
      case "trickle":
        return listed(peer.trickle(words[1], (int) numbers[0], numbers[1] * 1000, Serve::sayWaiting));
      case "flight":
        return "ok " + peer.flight(words[1], (int) numbers[0], (int) numbers[1]);
      case "keep":
        peer.keep(words[1], (int) numbers[0], numbers[1]);
        System.out.println("keeping");
        return listed(peer.kept(numbers[2]));
      case "hold":
        peer.hold(words[1]);
        return "ok";
      case "wait":
        sayWaiting();
        return "ok " + peer.hold(words[1]);
      case "free":
        return "ok " + peer.free(words[1]);
      default:
        return "err not understood: " + String.join(" ", words);
    }
  }

  private long[] freshPairs(String prefix, int count) throws Exception {
    long[] samples = new long[count];
    for (int i = 0; i < count; i++) {
      String name = prefix + "-" + i;
      long start = System.nanoTime();
      peer.fresh(name);
      samples[i] = System.nanoTime() - start;
    }
    return samples;
  }

  private static void sayWaiting() {
    System.out.println("waiting");
  }

  private static String listed(long[] numbers) {
    return Arrays.stream(numbers)
        .mapToObj(Long::toString)
        .collect(Collectors.joining(" ", "ok ", ""));
  }
}
