/**
 * Tracks which function owns which lease when many functions share one `DistributedLock`, so that `release()` ends only the caller's.
 *
 * A step is an acquire or a release. The last step on each lock is kept in the asynchronous context. So a step is visible to the
 * function that took it, to the work that this function starts later, and to its caller if it was taken before the first `await`.
 * A step that an awaited function takes after an `await` is not visible to the caller. But each step records the steps before it, so
 * `isAfter` can still relate the two. That history is a tree, which is stored as branches of consecutive steps.
 */

import { AsyncLocalStorage } from "node:async_hooks";
import type { Lease } from "../api/lease.js";

/** For how many locks a context keeps the last step. The limit bounds the memory of an endless loop that keeps using new locks. */
const MAX_LOCKS = 32;
/** How deeply branches may nest before the history restarts, which bounds the memory of an endless loop. */
const MAX_DEPTH = 100;

/** A run of consecutive steps, which is stored as a count. */
interface HistoryBranch {
    /** The index of the newest step. */
    last: number;
    /** The step that this branch continues from. */
    readonly from: HistoryPosition | undefined;
    readonly depth: number;
}

/** The position of a step in the history. */
interface HistoryPosition {
    readonly branch: HistoryBranch;
    readonly index: number;
}

function nextPosition(position: HistoryPosition | undefined): HistoryPosition {
    if (position !== undefined && position.index === position.branch.last) {
        position.branch.last += 1;
        return { branch: position.branch, index: position.branch.last };
    }
    const depth = (position?.branch.depth ?? 0) + 1;
    const branch = depth > MAX_DEPTH ? { last: 0, from: undefined, depth: 0 } : { last: 0, from: position, depth };
    return { branch, index: 0 };
}

function previousPosition({ branch, index }: HistoryPosition): HistoryPosition | undefined {
    return index === 0 ? branch.from : { branch, index: index - 1 };
}

/**
 * The state of a step. An acquire is `ended` once its lease was released, and `refused` once it has failed and a `release()` was
 * refused for it. `released` marks a step that is a release by the running function itself.
 */
type StepState = "waiting" | "held" | "failed" | "refused" | "ended" | "released";

/** A run of acquires with no release between them, as in a `Promise.all` or a retry loop. */
interface AcquireRun {
    /** The last call that got the lock. */
    winner?: Step;
    /** How many failed acquires of the run have not been followed by their `release()` yet. */
    unpairedFailures: number;
}

/** A call of `acquire`, or a release. */
export class Step {
    /** The acquired lease, until its release. */
    lease: Lease | null = null;
    /** The error of a failed call. */
    error: unknown;
    /** The acquire that held the lock during this one, if the caller could see it. It may be the caller's own, or a parallel job's. */
    outer: Step | undefined;
    /** Whether this acquire was called right after `await` returned from the acquire `outer`, and so by that lease's holder. */
    isNested = false;
    /** The run that this acquire is part of. It joins the previous acquire's run if that acquire was still waiting or had failed. */
    run: AcquireRun = { unpairedFailures: 0 };
    /** The promise that the caller got, until the call has acquired the lock. It refers to the caller's context. */
    promise: Promise<true> | undefined;
    /** Whether the program has awaited `promise`, or called its `then`. */
    isAwaited = false;
    /** Whether `release()` was called before this acquire was awaited. A lease that it still gets is released at once. */
    isUnwanted = false;

    /** @param position The position of this step, which identifies the steps before it. */
    constructor(
        readonly position: HistoryPosition,
        public state: StepState,
    ) {}

    /** The position that a later acquire continues from: this step if it has finished, otherwise the one before it. */
    get lastFinished(): HistoryPosition | undefined {
        return this.state === "waiting" || this.state === "held" ? previousPosition(this.position) : this.position;
    }

    /** Whether this step is the other one or follows it, that is, began in a function to which the other was visible. */
    isAfter(other: Step): boolean {
        let position: HistoryPosition | undefined = this.position;
        while (position !== undefined && position.branch !== other.position.branch) {
            position = position.branch.from;
        }
        return position !== undefined && position.index >= other.position.index;
    }
}

/** What a context knows of one lock. */
interface VisibleHistory {
    readonly last: Step;
    /** Shared by all contexts that see a step of the same history. Only contexts refer to it, so it ends with the last of them. */
    readonly lifetime: object;
}

/** The histories by the locks' numbers. A context may last for ever, so it must not refer to the locks themselves. */
type HistoryByLock = ReadonlyMap<number, VisibleHistory>;

const storage = new AsyncLocalStorage<HistoryByLock>();

/** The number of each lock that has taken a step. */
const lockNumbers = new WeakMap<object, number>();
let lastLockNumber = 0;

function visibleHistory(lock: object): VisibleHistory | undefined {
    const number = lockNumbers.get(lock);
    return number === undefined ? undefined : storage.getStore()?.get(number);
}

/** Returns the last step on this lock that is visible to the running function. */
export function lastStep(lock: object): Step | undefined {
    return visibleHistory(lock)?.last;
}

/** Returns an object that is garbage-collected once no function sees a step of the running function's history of this lock. */
export function historyLifetime(lock: object): object | undefined {
    return visibleHistory(lock)?.lifetime;
}

/** Returns the held leases that are visible to the running function: its own, its callers', and those of parallel work. */
export function visibleLeases(): Lease[] {
    const steps = [...(storage.getStore()?.values() ?? [])];
    return steps.flatMap(({ last: { lease } }) => (lease?.isHeld() ? [lease] : []));
}

/** Records that the running function calls `acquire`. Call this before anything is awaited. */
export function recordAcquire(lock: object): Step {
    return setLastStep(lock, new Step(nextPosition(lastStep(lock)?.lastFinished), "waiting"));
}

/** Records that the running function releases its own lease. Call this before anything is awaited. */
export function recordRelease(lock: object, own: Step): void {
    setLastStep(lock, new Step(nextPosition(own.position), "released"));
}

/** Makes this the last step of the running function, and of the functions that it calls. */
function setLastStep(lock: object, step: Step): Step {
    const number = lockNumbers.getOrInsertComputed(lock, () => ++lastLockNumber);
    const earlier = storage.getStore();
    const steps = new Map(earlier);
    // Deleting first moves the lock to the end of the map, so that the first key is the least recently used.
    steps.delete(number);
    steps.set(number, { last: step, lifetime: earlier?.get(number)?.lifetime ?? {} });
    const [oldest] = steps.keys();
    if (steps.size > MAX_LOCKS) {
        steps.delete(oldest as number);
    }
    storage.enterWith(steps);
    return step;
}
