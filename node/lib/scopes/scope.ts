/** Runs the body of a `using`, and detects deadlocks: if the body waits for the same lock, neither can end. */

import { AsyncLocalStorage } from "node:async_hooks";
import { inspect } from "node:util";
import type { Lease } from "../api/lease.js";
import type { Lock } from "../api/lock.js";
import { LockLostError, lossWithCause, WouldDeadlockError } from "../base/error.js";
import { quoted } from "../base/text.js";
import { warn } from "../engine/log.js";
import { countAwaitingBodies, runAwaited } from "./async-stack.js";

/** A function that runs while a lock is held. */
export type Body<T> = (lease: Lease) => T | PromiseLike<T>;

/** A running `using`, linked to the enclosing one. */
interface Scope {
    readonly lease: Lease;
    readonly outer: Scope | undefined;
}

const scopes = new AsyncLocalStorage<Scope>();

/** Returns the innermost scope, from this one outwards, that still holds its lock. */
function nearestHeldScope(scope: Scope | undefined): Scope | undefined {
    let at = scope;
    while (at !== undefined && !at.lease.isHeld()) {
        at = at.outer;
    }
    return at;
}

/** Keeps the leases of running bodies from being garbage-collected. A body that only waits for the loss is otherwise unreachable. */
const running = new Set<Lease>();

/**
 * Runs the body of a `using` until it is done or the lease is lost, and releases the lock.
 *
 * @param lastsUntilRelease Whether the lease lasts until the body has ended. Only then can the body deadlock on its own lock.
 * @internal
 */
export async function runBody<T>(lease: Lease, body: Body<T>, lastsUntilRelease: boolean): Promise<T> {
    const lost = new Promise<never>((_, reject) => lease.onLost(reject));
    // The loss may arrive after the last use of this promise.
    lost.catch(() => undefined);
    let work: Promise<T> | undefined;
    let outcome: T;
    try {
        // The loop may have been blocked since the grant. The body must not begin without the lock.
        lease.check();
        const scope = { lease, outer: nearestHeldScope(scopes.getStore()) };
        work = lastsUntilRelease ? runAwaited(() => scopes.run(scope, body, lease)) : (async () => body(lease))();
        running.add(lease);
        outcome = await Promise.race([work, lost]);
        running.delete(lease);
    } catch (error) {
        running.delete(lease);
        const loss = await lease.end();
        if (loss === undefined) {
            throw error;
        }
        work?.catch((late) => late !== error && logLateError(lease, late));
        if (error === lease.loss) {
            // `loss` was created in this call, so its stack shows the caller. The stack of `lease.loss` does not.
            throw loss;
        }
        throw isLossOf(error, lease) ? error : lossWithCause(loss, error);
    }
    const loss = await lease.end();
    if (loss !== undefined) {
        throw loss;
    }
    return outcome;
}

function isLossOf(error: unknown, { name }: Lease): boolean {
    return error instanceof LockLostError && error.lock === name;
}

/** Logs an error that a body throws after its lease was lost. The caller of `using` has already been given the loss. */
function logLateError(lease: Lease, error: unknown): void {
    // Work that the lease's signal stopped throws the loss, an error caused by it, or an AbortError. Those are expected.
    const { cause, name } = (error ?? {}) as Partial<Error>;
    if (!isLossOf(error, lease) && !isLossOf(cause, lease) && name !== "AbortError") {
        const text = `the body of a using() threw after its lease was lost: ${inspect(error)}`;
        warn(text, { lock: lease.name });
    }
}

/** Whether the caller runs in the context of any `using`. @internal */
export function isInScope(): boolean {
    return scopes.getStore() !== undefined;
}

/** Returns the depth of the nearest scope that holds this lock, where 1 is the innermost; 0 if none holds it. */
function depthOf(lock: Lock): number {
    let depth = 1;
    for (let scope = nearestHeldScope(scopes.getStore()); scope !== undefined; scope = nearestHeldScope(scope.outer)) {
        if (scope.lease.lock.excludes(lock)) {
            return depth;
        }
        depth += 1;
    }
    return 0;
}

/** Whether the caller is in the context of a `using` that holds one of these locks. Its body need not await the caller. @internal */
export function mayDeadlock(locks: readonly Lock[]): boolean {
    return isInScope() && locks.some((lock) => depthOf(lock) > 0);
}

/**
 * Returns a deadlock error if the body of a `using` that holds one of these locks awaits the caller. A body that only started the
 * wait can still end, so that is not a deadlock.
 *
 * @param bodyLocation The result of `prepareStackCheck`.
 * @internal
 */
export function findDeadlock(locks: readonly Lock[], bodyLocation: string | undefined): WouldDeadlockError | undefined {
    const bodies = countAwaitingBodies(bodyLocation);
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
