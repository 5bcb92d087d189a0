package io.github.fencelock.libraries;

import java.lang.reflect.Method;
import java.util.logging.ConsoleHandler;
import java.util.logging.Handler;
import java.util.logging.Logger;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.InvocationInterceptor;
import org.junit.jupiter.api.extension.ReflectiveInvocationContext;

/** Sends fencelock's log to a test's captured output. The JDK's own handler keeps the stream of its first message. */
final class CapturedLog implements InvocationInterceptor {
  @Override
  public void interceptTestMethod(Invocation<Void> test, ReflectiveInvocationContext<Method> method,
      ExtensionContext context) throws Throwable {
    Logger logger = Logger.getLogger("io.github.fencelock");
    Handler handler = new ConsoleHandler();
    logger.addHandler(handler);
    logger.setUseParentHandlers(false);
    try {
      test.proceed();
    } finally {
      logger.setUseParentHandlers(true);
      logger.removeHandler(handler);
    }
  }
}
