/**
 * Refuses a wait for a lock if the body of a `using` holds that lock and awaits the wait, as neither could end. A body that only
 * started the wait can still end, so that is no deadlock.
 */

import type { Lock } from "../api/lock.js";
import { FencelockError, markAsTimeout, WouldDeadlockError } from "../base/error.js";
import { clearTimeout, setTimeout } from "../base/globals.js";
import { quoted } from "../base/text.js";
import { abort } from "../engine/port.js";
import { locksOfAwaitingBodies } from "./scope.js";

/** The first and the longest interval in ms between two checks of a wait. */
const FIRST_CHECK_INTERVAL_MS = 10;
const MAX_CHECK_INTERVAL_MS = 10_000;

/** A call of `acquire` that may wait for itself. @internal */
export interface Wait {
    readonly locks: readonly Lock[];
    readonly timeout: number | undefined;
    readonly signal: AbortSignal | undefined;
}

/** A lock of a wait that is held by a body that awaits the wait. */
interface Nesting {
    readonly lock: Lock;
    /** Whether the lock may have room for both holders, as a semaphore or a shared lock can. */
    readonly mayHaveRoom: boolean;
}

/** Looks for a body that awaits the running function, and holds one of the wait's locks until it ends. @internal */
export function findNesting({ locks }: Wait): Nesting | undefined {
    const locksByKey = Map.groupBy(locks, (lock) => lock.key);
    const nestings = locksOfAwaitingBodies([...locksByKey.keys()]).flatMap((held) =>
        (locksByKey.get(held.key) ?? [])
            .filter((lock) => held.lastsUntilRelease && held.excludes(lock))
            .map((lock) => ({ lock, mayHaveRoom: held.allowsSeveralHolders && lock.allowsSeveralHolders })),
    );
    return nestings.find(({ mayHaveRoom }) => !mayHaveRoom) ?? nestings[0];
}

/** @internal */
export function deadlockError({ name }: Lock, { timeout }: Wait): WouldDeadlockError {
    const error = new WouldDeadlockError(
        `lock ${quoted(name)}: the using() around this call holds it, and the call would wait for itself; use the ` +
            "lease that the body got, or begin the wait outside of the body",
        { lock: name },
    );
    return timeout === undefined ? error : markAsTimeout(error);
}

/**
 * Awaits the outcome of the acquire with this number, and repeats the check meanwhile, as a body may await the call only later.
 *
 * @internal
 */
export async function awaitUnlessNested<T>(number: number, outcome: Promise<T>, wait: Wait): Promise<T> {
    let interval = FIRST_CHECK_INTERVAL_MS;
    while (!(await settlesWithin(outcome, interval))) {
        const nesting = findNesting(wait);
        // An acquire that may have room is not refused, as it may only be waiting for a slow server.
        if (nesting !== undefined && !nesting.mayHaveRoom) {
            abort(number, deadlockError(nesting.lock, wait));
        }
        interval = Math.min(interval * 10, MAX_CHECK_INTERVAL_MS);
    }
    try {
        return await outcome;
    } catch (error) {
        // The error's stack lacks the callers, as V8 can't follow a promise with several continuations.
        if (error instanceof FencelockError && !wait.signal?.aborted) {
            Error.captureStackTrace(error);
        }
        throw error;
    }
}

function settlesWithin(work: Promise<unknown>, ms: number): Promise<boolean> {
    return new Promise((resolve) => {
        const timer = setTimeout(resolve, ms, false);
        const ended = () => {
            clearTimeout(timer);
            resolve(true);
        };
        work.then(ended, ended);
    });
}
