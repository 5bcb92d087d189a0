import java.sql.SQLException;
import java.util.Scanner;

/** Runs an example as a service does. test_postgres.py sends the requests, and reads the responses. */
final class Serving {
  interface Request {
    void run() throws InterruptedException;
  }

  /** Runs the request on a thread for each line of the input, and prints how it ended. */
  static void serve(Request request) {
    for (var input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
      new Thread(() -> System.out.println("response: " + respond(request))).start();
    }
  }

  private static String respond(Request request) {
    try {
      request.run();
      return "ok";
    } catch (RuntimeException | InterruptedException error) {
      for (Throwable cause = error; cause != null; cause = cause.getCause()) {
        if (cause instanceof SQLException refusal) {
          return refusal.getSQLState();
        }
      }
      return error.toString();
    }
  }
}
