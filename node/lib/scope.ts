/** The body of a `using`, and the check for deadlocks: inside it, a wait for the same lock would never end. */

import { AsyncLocalStorage } from "node:async_hooks";
import { inspect } from "node:util";
import { bodiesAwaiting, runAwaited } from "./awaiting.js";
import { LockLostError, lossBeside, WouldDeadlockError } from "./error.js";
import type { Lease } from "./lease.js";
import type { Lock } from "./lock.js";
import { warn } from "./log.js";
import { quoted } from "./text.js";

/** A function that runs while a lock is held. */
export type Body<T> = (lease: Lease) => T | PromiseLike<T>;

/** The body of a `using`, and the one around it. */
interface Scope {
    readonly lease: Lease;
    readonly outer: Scope | undefined;
}

const scopes = new AsyncLocalStorage<Scope>();

/** Returns the innermost scope, from this one outwards, that still holds its lock. */
function held(scope: Scope | undefined): Scope | undefined {
    let at = scope;
    while (at !== undefined && !at.lease.isHeld()) {
        at = at.outer;
    }
    return at;
}

/**
 * Runs the body of a `using` until it is done or the lease is lost, and releases the lock.
 *
 * @param lasting Whether the lease lasts until the body has ended.
 * @internal
 */
export async function runBody<T>(lease: Lease, body: Body<T>, lasting: boolean): Promise<T> {
    const lost = new Promise<never>((_, reject) => lease.onLost(reject));
    // The loss may arrive after the last use of this promise.
    lost.catch(() => undefined);
    let work: Promise<T> | undefined;
    let outcome: T;
    try {
        // The loop may have been blocked since the grant. The body must not begin without the lock.
        lease.check();
        const scope = { lease, outer: held(scopes.getStore()) };
        work = lasting ? runAwaited(() => scopes.run(scope, body, lease)) : (async () => body(lease))();
        outcome = await Promise.race([work, lost]);
    } catch (error) {
        const loss = await lease.end();
        if (loss === undefined) {
            throw error;
        }
        work?.catch((late) => late !== error && reportLate(lease, late));
        if (error === lease.loss) {
            // This error was made here, so its stack shows the caller. That of `lease.loss` does not.
            throw loss;
        }
        throw tellsOfLoss(error, lease) ? error : lossBeside(loss, error);
    }
    const loss = await lease.end();
    if (loss !== undefined) {
        throw loss;
    }
    return outcome;
}

function tellsOfLoss(error: unknown, { name }: Lease): boolean {
    return error instanceof LockLostError && error.lock === name;
}

/** Logs an error of a body after the loss of its lease. The caller of `using` already has the error of the loss. */
function reportLate(lease: Lease, error: unknown): void {
    // Work that the lease's signal stopped has the loss as its error or its cause, or is an AbortError.
    const { cause, name } = (error ?? {}) as Partial<Error>;
    if (!tellsOfLoss(error, lease) && !tellsOfLoss(cause, lease) && name !== "AbortError") {
        const text = `the body of a using() threw after its lease was lost: ${inspect(error)}`;
        warn(text, { lock: lease.name });
    }
}

/** Whether the caller is in any scope. @internal */
export function inScope(): boolean {
    return scopes.getStore() !== undefined;
}

/** Returns how many scopes out, from 1 on, a lock is held that excludes this one; 0 if there is none. */
function depthOf(lock: Lock): number {
    let depth = 1;
    for (let scope = held(scopes.getStore()); scope !== undefined; scope = held(scope.outer)) {
        if (scope.lease.lock.excludes(lock)) {
            return depth;
        }
        depth += 1;
    }
    return 0;
}

/** Whether a `using` that holds one of these locks may await the caller. The body may also only have started it. @internal */
export function mayDeadlock(locks: readonly Lock[]): boolean {
    return inScope() && locks.some((lock) => depthOf(lock) > 0);
}

/**
 * Makes the error of a wait for one of these locks, if the body of the `using` that holds the lock awaits it. A body that only
 * started the wait can end, so that is no deadlock.
 *
 * @param ready The result of `getReady`.
 * @internal
 */
export function deadlockOf(locks: readonly Lock[], ready: string | undefined): WouldDeadlockError | undefined {
    const bodies = bodiesAwaiting(ready);
    const lock = locks.find((each) => depthOf(each) > 0 && depthOf(each) <= bodies);
    return (
        lock &&
        new WouldDeadlockError(
            `lock ${quoted(lock.name)}: the using() around this call holds it, and the call would wait for itself; use the ` +
                "lease that the body got, or begin the wait outside of the body",
            { lock: lock.name },
        )
    );
}
