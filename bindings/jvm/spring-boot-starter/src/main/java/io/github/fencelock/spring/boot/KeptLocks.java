package io.github.fencelock.spring.boot;

import io.github.fencelock.Lease;
import io.github.fencelock.Leases;
import io.github.fencelock.LockLostException;
import io.github.fencelock.spring.boot.HeldLocks.Hold;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;

/** The locks that one transaction keeps after their methods have returned. */
final class KeptLocks {
  private final Deque<Hold> newestFirst = new ArrayDeque<>();
  private final Set<Hold> members = new HashSet<>();
  /** How many locks were kept at each savepoint. The keys are weak, as Spring reports no release of a savepoint. */
  private final Map<Object, Integer> countsAtSavepoints = new WeakHashMap<>();
  private boolean isLastNestedUndone;

  void add(Hold hold) {
    if (members.add(hold)) {
      hold.retain();
      newestFirst.push(hold);
    }
  }

  /** Throws unless all leases are held. */
  void check() {
    newestFirst.forEach(hold -> hold.lease.check());
  }

  void markSavepoint(Object savepoint) {
    countsAtSavepoints.put(savepoint, members.size());
  }

  /** Releases the locks that only protect work since this savepoint. */
  void rollBackTo(Object savepoint) {
    releaseAllBut(countsAtSavepoints.getOrDefault(savepoint, members.size()));
  }

  void endNested(Object nested, boolean isUndone) {
    isLastNestedUndone = isUndone;
    if (isUndone) {
      rollBackTo(nested);
    }
  }

  /** Whether the {@code NESTED} transaction that ended last was rolled back. */
  boolean isLastNestedUndone() {
    return isLastNestedUndone;
  }

  void releaseAll() {
    releaseAllBut(0);
  }

  private void releaseAllBut(int oldest) {
    List<Lease> unused = new ArrayList<>();
    while (members.size() > oldest) {
      Hold hold = newestFirst.pop();
      members.remove(hold);
      if (hold.leave()) {
        unused.add(hold.lease);
      }
    }
    try {
      Leases.closeAll(unused);
    } catch (LockLostException lost) {
      // An exception would make a commit look failed. The work is committed or undone, and the loss is already logged.
    }
  }
}
