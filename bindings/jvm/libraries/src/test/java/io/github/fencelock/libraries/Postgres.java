package io.github.fencelock.libraries;

import java.io.IOException;
import java.nio.file.Path;

/** A private PostgreSQL on a free port. */
final class Postgres implements AutoCloseable {
  final String url;
  private final Process process;

  Postgres() throws IOException {
    String target = System.getenv().getOrDefault("CARGO_TARGET_DIR", "../../../target");
    process = new ProcessBuilder(Path.of(target, "debug", "fencelock-testserver").toString(), "postgres")
        .redirectError(ProcessBuilder.Redirect.INHERIT).start();
    url = process.inputReader().readLine();
    if (url == null) {
      throw new IOException("fencelock-testserver has started no PostgreSQL");
    }
  }

  String jdbcUrl() {
    return url.replace("postgres://postgres@", "jdbc:postgresql://") + "?user=postgres";
  }

  @Override
  public void close() throws IOException {
    process.getOutputStream().close();
    process.onExit().join();
  }
}
