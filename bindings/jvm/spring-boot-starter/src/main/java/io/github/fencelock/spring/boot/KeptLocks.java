package io.github.fencelock.spring.boot;

import io.github.fencelock.FencelockException;
import io.github.fencelock.LockLostException;
import io.github.fencelock.spring.boot.HeldLocks.Hold;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashSet;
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
    while (members.size() > oldest) {
      Hold hold = newestFirst.pop();
      members.remove(hold);
      try {
        hold.close();
      } catch (LockLostException expected) {
        // The work is committed or undone, and the loss is already logged.
      } catch (FencelockException failed) {
        // An exception would make a commit look failed, and leave the other locks taken.
        System.getLogger("io.github.fencelock").log(System.Logger.Level.WARNING,
            hold.lease + " could not be released after its transaction, and expires: " + failed.getMessage());
      }
    }
  }
}
