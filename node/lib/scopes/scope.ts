/** Runs the body of a `using`, and knows which locks the running bodies hold. */

import { inspect } from "node:util";
import type { Lease } from "../api/lease.js";
import type { Lock } from "../api/lock.js";
import { LockLostError, lossWithCause } from "../base/error.js";
import { inReleaseOrder } from "../base/release-order.js";
import { warn } from "../engine/log.js";
import { awaitingFunctions } from "./async-stack.js";

/** A function that runs while a lock is held. */
export type Body<T> = (lease: Lease) => T | PromiseLike<T>;

/** Runs one body at a time. Its function has a unique name, which identifies the body in an async stack. */
interface Scope {
    readonly name: string;
    readonly run: <T>(body: Body<T>, lease: Lease) => Promise<T>;
    /** The running body's lease. A body that only waits for the loss would otherwise be garbage-collected with its lease. */
    lease: Lease | undefined;
    /** The further leases of a body that holds several locks. */
    others: readonly Lease[] | undefined;
}

/** How many scopes are kept for reuse, as V8 is slow to make a function with a computed name. */
const MAX_IDLE_SCOPES = 1024;
/** The key of the last number in a scope's name. All copies of this package share it, so that none takes another's body for its own. */
const LAST_SCOPE = Symbol.for("fencelock.lastScope");

const scopesByName = new Map<string, Scope>();
const idleScopes: Scope[] = [];
/** How many running bodies hold the lock with each key. */
const bodiesByKey = new Map<string, number>();

function createScope(): Scope {
    const shared = process as unknown as Record<symbol, number | undefined>;
    shared[LAST_SCOPE] = (shared[LAST_SCOPE] ?? 0) + 1;
    const name = `fencelock-using-${shared[LAST_SCOPE]}`;
    // The `await` puts the function on the async stack.
    const { [name]: run } = { [name]: async <T>(body: Body<T>, lease: Lease) => await body(lease) };
    const scope = { name, run: run as Scope["run"], lease: undefined, others: undefined };
    scopesByName.set(name, scope);
    return scope;
}

function countBodies({ key }: Lock, change: 1 | -1): void {
    const count = (bodiesByKey.get(key) ?? 0) + change;
    if (count === 0) {
        bodiesByKey.delete(key);
    } else {
        bodiesByKey.set(key, count);
    }
}

function enterScope(lease: Lease): Scope {
    const scope = idleScopes.pop() ?? createScope();
    scope.lease = lease;
    countBodies(lease.lock, 1);
    return scope;
}

function leaveScope(scope: Scope, lease: Lease, isLost = lease.loss !== undefined): void {
    scope.lease = undefined;
    countBodies(lease.lock, -1);
    // After a loss the body may still run under the scope's name, and would pass for the scope's next body.
    if (!isLost && idleScopes.length < MAX_IDLE_SCOPES) {
        idleScopes.push(scope);
    } else {
        scopesByName.delete(scope.name);
    }
}

/** Runs the body of a `using` until it is done or the lease is lost, and releases the lock. @internal */
export async function runBody<T>(lease: Lease, body: Body<T>): Promise<T> {
    const scope = enterScope(lease);
    let work: Promise<T> | undefined;
    let outcome: T;
    try {
        // This is `Promise.race` with the loss, without its extra promises.
        outcome = await new Promise<T>((resolve, reject) => {
            // The loop may have been blocked since the grant. The body must not begin without the lock.
            lease.check();
            lease.onLost(reject);
            work = scope.run(body, lease);
            work.then(resolve, reject);
        });
    } catch (error) {
        leaveScope(scope, lease);
        const loss = await lease.end();
        if (loss === undefined) {
            throw error;
        }
        throw errorAfterLoss(lease, loss, error, work);
    }
    leaveScope(scope, lease);
    const loss = await lease.end();
    if (loss !== undefined) {
        throw loss;
    }
    return outcome;
}

/** Like `runBody` for one or more leases, whose releases are sent together. @internal */
export async function runBodyWithAll<T>(given: Lease[], body: (leases: Lease[]) => T | PromiseLike<T>): Promise<T> {
    // The body may change its array.
    const leases = [...given];
    const first = leases[0] as Lease;
    const scope = enterScopeOfAll(leases);
    let work: Promise<T> | undefined;
    let outcome: T;
    try {
        outcome = await new Promise<T>((resolve, reject) => {
            for (const lease of leases) {
                lease.check();
                lease.onLost(reject);
            }
            work = scope.run(() => body(given), first);
            work.then(resolve, reject);
        });
    } catch (error) {
        leaveScopeOfAll(scope, leases);
        // After a loss the body may still run. As in nested scopes, it keeps the locks after the lost one until it ends.
        const lostAt = leases.findIndex(({ loss }) => loss !== undefined && loss === error);
        if (work !== undefined && lostAt >= 0) {
            const kept = leases.splice(lostAt + 1);
            work.finally(() => endAll(kept)).catch(() => undefined);
        }
        const lost = await endAll(leases);
        throw lost === undefined ? error : errorAfterLoss(lost.lease, lost.loss, error, work);
    }
    leaveScopeOfAll(scope, leases);
    const lost = await endAll(leases);
    if (lost !== undefined) {
        throw lost.loss;
    }
    return outcome;
}

function enterScopeOfAll(leases: readonly Lease[]): Scope {
    const scope = enterScope(leases[0] as Lease);
    scope.others = leases.slice(1);
    for (const { lock } of scope.others) {
        countBodies(lock, 1);
    }
    return scope;
}

function leaveScopeOfAll(scope: Scope, leases: readonly Lease[]): void {
    for (const { lock } of scope.others ?? []) {
        countBodies(lock, -1);
    }
    scope.others = undefined;
    const isLost = leases.some(({ loss }) => loss !== undefined);
    leaveScope(scope, leases[0] as Lease, isLost);
}

/** Ends the leases together. Returns the first that was lost, with its error. */
async function endAll(leases: readonly Lease[]): Promise<{ lease: Lease; loss: LockLostError } | undefined> {
    const ordered = inReleaseOrder(leases);
    const losses = await Promise.all(ordered.map((lease) => lease.end()));
    const lost = new Set(ordered.filter((_, at) => losses[at] !== undefined));
    const lease = leases.find((one) => lost.has(one));
    return lease && { lease, loss: losses[ordered.indexOf(lease)] as LockLostError };
}

/** Returns what a `using` throws if it has ended with `error`, and its release has found `loss`. */
function errorAfterLoss(
    lease: Lease,
    loss: LockLostError,
    error: unknown,
    work: Promise<unknown> | undefined,
): unknown {
    work?.catch((late) => late !== error && logLateError(lease, late));
    if (error === lease.loss) {
        // `loss` was created in the `using`, so its stack shows the caller. The stack of `lease.loss` does not.
        return loss;
    }
    return isLossOf(error, lease) ? error : lossWithCause(loss, error);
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

/** Whether any running body may hold one of these locks. This is much cheaper than `locksOfAwaitingBodies`. @internal */
export function isHeldByAnyBody(locks: readonly Lock[]): boolean {
    return bodiesByKey.size > 0 && locks.some(({ key }) => bodiesByKey.has(key));
}

/** Returns the locks that are held by the bodies that await the running function. @internal */
export function locksOfAwaitingBodies(): Lock[] {
    return awaitingFunctions().flatMap((name) => {
        const { lease, others = [] } = scopesByName.get(name) ?? {};
        return [lease, ...others].flatMap((one) => (one?.isHeld() ? [one.lock] : []));
    });
}
