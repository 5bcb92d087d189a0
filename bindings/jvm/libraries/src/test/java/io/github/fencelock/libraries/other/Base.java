package io.github.fencelock.libraries.other;

import io.github.fencelock.spring.boot.Locked;

/** A class whose locked method can't be overridden by the proxy of a subclass in another package. */
public class Base {
  @Locked("a")
  void work() {}
}
