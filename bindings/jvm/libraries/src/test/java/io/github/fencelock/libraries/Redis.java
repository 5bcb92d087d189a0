package io.github.fencelock.libraries;

import static org.awaitility.Awaitility.await;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;

/** A private server on a free port. Tests read its keys through a Unix socket, even if the port requires TLS. */
final class Redis implements AutoCloseable {
  static final String HOST = "127.0.0.1";
  static final String USER = "app";
  static final String PASSWORD = "p@ss:/?#%+&= ä";
  static final Duration HANG_LIMIT = Duration.ofSeconds(60);
  /** The script that a server has once its first recovery pause is over. */
  private static final Path PAUSE_SCRIPT = Path.of("../../../core/src/protocol/redis/lua/pause.lua");

  int port;
  final Path socket;
  private Process process;

  /** Starts a server with these lines of configuration, in which PORT is its port. It skips its first pause. */
  Redis(Path parent, String... lines) throws IOException {
    Path folder = Files.createTempDirectory(parent, "r");
    socket = folder.resolve("s");
    // Another process may take a free port before the server binds it.
    for (int attempt = 1; !start(folder, lines); attempt++) {
      if (attempt == 3) {
        throw new IOException("redis-server does not start: " + Files.readString(folder.resolve("log")));
      }
    }
    // A Sentinel refuses the script, and needs none.
    cli("script", "load", Files.readString(PAUSE_SCRIPT));
  }

  /** Starts the server on a new port. Returns false if it has exited. */
  private boolean start(Path folder, String... lines) throws IOException {
    port = freePort();
    String settings = String.join("\n", lines).replace("PORT", "" + port);
    String usual = "bind %s\nport %d\nunixsocket %s\ndir %s\n".formatted(HOST, port, socket, folder);
    Path file = Files.writeString(folder.resolve("conf"), usual + settings + "\n");
    List<String> command = new ArrayList<>(List.of("redis-server", file.toString()));
    if (settings.contains("sentinel monitor")) {
      command.add("--sentinel");
    }
    process =
        new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(folder.resolve("log").toFile()).start();
    await().atMost(HANG_LIMIT).until(() -> !process.isAlive() || cli("ping").matches("(?s)PONG|NOAUTH.*"));
    return process.isAlive();
  }

  /** Adds the tests' user, and restricts the default user to reading keys. */
  Redis withUser() {
    run("sh", "-c", "printf '>p@ss:/?#%%+&= \\303\\244' | redis-cli -s \"$0\" -x acl setuser app on '~*' '&*' +@all",
        "" + socket);
    cli("acl", "setuser", "default", "resetkeys");
    cli("acl", "setuser", "default", "%R~*");
    return this;
  }

  String address() {
    return HOST + ":" + port;
  }

  String cli(String... words) {
    List<String> command = new ArrayList<>(List.of("redis-cli", "-s", socket.toString()));
    command.addAll(List.of(words));
    return run(command.toArray(String[]::new));
  }

  static String run(String... command) {
    try {
      Process program = new ProcessBuilder(command).redirectErrorStream(true).start();
      program.getOutputStream().close();
      // The read below has no limit, and ignores interrupts.
      program.onExit().orTimeout(HANG_LIMIT.toSeconds(), TimeUnit.SECONDS)
          .exceptionally(late -> program.destroyForcibly());
      return new String(program.getInputStream().readAllBytes()).strip();
    } catch (IOException failed) {
      throw new UncheckedIOException(failed);
    }
  }

  static int freePort() {
    try (ServerSocket listener = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
      return listener.getLocalPort();
    } catch (IOException failed) {
      throw new UncheckedIOException(failed);
    }
  }

  @Override
  public void close() {
    process.destroyForcibly().onExit().join();
  }
}
