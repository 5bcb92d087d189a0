import java.util.logging.ConsoleHandler;
import java.util.logging.Level;
import java.util.logging.Logger;

/** Writes all of fencelock's log to standard error, or none. */
final class Log {
  /** A strong reference, as a logger loses its level when it is garbage-collected. */
  private static final Logger LOGGER = Logger.getLogger("io.github.fencelock");

  private Log() {}

  static void configure() {
    Level level = System.getenv("FENCELOCK_DRIVER_QUIET") == null ? Level.ALL : Level.OFF;
    ConsoleHandler handler = new ConsoleHandler();
    handler.setLevel(level);
    LOGGER.setLevel(level);
    LOGGER.setUseParentHandlers(false);
    LOGGER.addHandler(handler);
  }
}
