import static java.util.stream.Collectors.joining;

import io.github.fencelock.Measurements;
import io.github.fencelock.Series;
import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;

/** Buffers metric series until the runner requests them. */
final class SeriesBuffer {
  private static final BlockingQueue<Series> PENDING = new LinkedBlockingQueue<>();

  private SeriesBuffer() {}

  static void subscribe() {
    Measurements.subscribe(PENDING::addAll);
  }

  static String take() {
    Measurements.flush();
    List<Series> all = new ArrayList<>();
    PENDING.drainTo(all);
    return all.stream().map(SeriesBuffer::text).collect(joining(";"));
  }

  private static String text(Series series) {
    StringBuilder text = new StringBuilder(series.getInstrument().getName());
    series.getAttributes().forEach((name, value) -> text.append(',' + name + '=' + value));
    return series.getValues().stream()
        .map(value -> BigDecimal.valueOf(value).toPlainString())
        .collect(joining(",", text + ":", ""));
  }
}
