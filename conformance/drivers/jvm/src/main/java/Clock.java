import com.sun.jna.Native;

/** Reads CLOCK_BOOTTIME, which all drivers use for their timestamps. */
final class Clock {
  private static final int CLOCK_BOOTTIME = 7;

  static {
    Native.register(Clock.class, "c");
  }

  private Clock() {}

  @SuppressWarnings("checkstyle:MethodName") // JNA finds the function of C by this name.
  private static native int clock_gettime(int clock, long[] time);

  static long bootNanos() {
    long[] time = new long[2];
    clock_gettime(CLOCK_BOOTTIME, time);
    return time[0] * 1_000_000_000L + time[1];
  }
}
