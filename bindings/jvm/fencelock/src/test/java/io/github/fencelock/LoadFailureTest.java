package io.github.fencelock;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.Callable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** A JVM in which JNA can't unpack and load a native library. */
class LoadFailureTest {
  @Test
  void everyCallNamesTheRemedy(@TempDir Path folder) throws Exception {
    // A noexec mount needs root. A file in place of the folder fails in the same class of JNA.
    Path noFolder = Files.createFile(folder.resolve("file"));
    Process child =
        new ProcessBuilder(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-Djna.tmpdir=" + noFolder,
                "-cp",
                System.getProperty("java.class.path"),
                Child.class.getName())
            .redirectError(ProcessBuilder.Redirect.DISCARD)
            .start();
    List<String> outcomes = child.inputReader().lines().toList();
    String expected = "UnsupportedException true";
    assertEquals(List.of(expected, expected, expected), outcomes);
  }

  /** Prints what each call throws, and whether the message names the property. */
  static final class Child {
    private Child() {}

    public static void main(String[] arguments) {
      Callable<Client> connect = () -> Fencelock.connect("memory:");
      Callable<Object> shared = () -> Fencelock.shared("memory:").lock("a").tryAcquire();
      for (Callable<?> call : List.of(connect, connect, shared)) {
        try {
          System.out.println(call.call());
        } catch (Exception | LinkageError thrown) {
          boolean helps = String.valueOf(thrown.getMessage()).contains("-Djna.tmpdir");
          System.out.println(thrown.getClass().getSimpleName() + " " + helps);
        }
      }
    }
  }
}
