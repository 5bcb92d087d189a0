package io.github.fencelock.spring.integration;

import io.github.fencelock.Hold;
import java.lang.ref.WeakReference;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.ReentrantLock;

/**
 * The locks by which the threads of one registry exclude each other, whatever the server does. An
 * entry exists only while a thread holds its lock or waits for it.
 */
final class LocalLocks {
  static final class Entry {
    final ReentrantLock mutex = new ReentrantLock(true);

    /** Keeps the hold alive only as long as its thread, so that the lease of an ended thread is not renewed forever. */
    private final ThreadLocal<Hold> ownedHold = new ThreadLocal<>();

    /** The same hold, for other threads. */
    private volatile WeakReference<Hold> visibleHold;

    /** The mutex's hold count when {@link #hold} was acquired. Only the owner uses it. */
    int depth;

    /** The reference count of {@link #retain} and {@link #release}. Only the map's compute calls change it. */
    private int users;

    /** Returns the owning thread's hold on the server; null if it has none, or has been notified of its loss. */
    Hold hold() {
      WeakReference<Hold> visible = visibleHold;
      return visible == null ? null : visible.get();
    }

    void setHold(Hold hold) {
      ownedHold.set(hold);
      visibleHold = new WeakReference<>(hold);
    }

    void clearHold() {
      visibleHold = null;
      ownedHold.remove();
    }
  }

  private final Map<String, Entry> entries = new ConcurrentHashMap<>();

  Entry retain(String name) {
    return entries.compute(name, (key, found) -> {
      Entry entry = found == null ? new Entry() : found;
      entry.users++;
      return entry;
    });
  }

  void release(String name) {
    entries.computeIfPresent(name, (key, entry) -> --entry.users == 0 ? null : entry);
  }

  /** Returns null unless this thread has locked the entry's mutex. */
  Entry owned(String name) {
    Entry entry = entries.get(name);
    return entry != null && entry.mutex.isHeldByCurrentThread() ? entry : null;
  }

  /** Returns the hold of the thread that owns this lock, which may be another thread; null if none. */
  Hold holdOf(String name) {
    Entry entry = entries.get(name);
    return entry == null ? null : entry.hold();
  }
}
