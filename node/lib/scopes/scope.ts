/** Runs the body of a `using`, and knows which locks the running bodies hold. */

import { inspect } from "node:util";
import type { Lease } from "../api/lease.js";
import type { LeaseSet } from "../api/leases.js";
import type { Lock } from "../api/lock.js";
import { LockLostError } from "../base/error.js";
import { setImmediate } from "../base/globals.js";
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
    /** The set of a body that holds several locks, which must not be garbage-collected either. */
    set: LeaseSet | undefined;
    /** That set's leases, by the keys of their locks. Leases of different servers can share a key. */
    leasesByKey: Map<string, Lease[]> | undefined;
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
    const scope = { name, run: run as Scope["run"], lease: undefined, set: undefined, leasesByKey: undefined };
    scopesByName.set(name, scope);
    return scope;
}

function countBodies(key: string, change: 1 | -1): void {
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
    countBodies(lease.lock.key, 1);
    return scope;
}

function leaveScope(scope: Scope, lease: Lease, isLost = lease.loss !== undefined): void {
    scope.lease = undefined;
    countBodies(lease.lock.key, -1);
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

/** Like `runBody` for a set. The body keeps the intact leases until it ends, even if a loss has rejected the call before. @internal */
export async function runBodyWithAll<T>(set: LeaseSet, body: () => T | PromiseLike<T>): Promise<T> {
    const scope = enterScopeOfAll(set);
    let work: Promise<T> | undefined;
    let outcome: T;
    try {
        outcome = await new Promise<T>((resolve, reject) => {
            set.check();
            set.onLost(reject);
            work = scope.run(body, scope.lease as Lease);
            work.then(resolve, reject);
        });
    } catch (error) {
        leaveScopeOfAll(scope, set);
        const loss = await (work !== undefined && set.loss !== undefined ? endAfterWork(set, work) : set.end());
        throw loss === undefined ? error : errorAfterLoss(set, loss, error, work);
    }
    leaveScopeOfAll(scope, set);
    const loss = await set.end();
    if (loss !== undefined) {
        throw loss;
    }
    return outcome;
}

/**
 * Releases a set that has a loss when its body ends, and returns the loss without waiting for a body that goes on. A body that the
 * signal stops ends within this turn of the event loop. Its caller then finds the locks free, and can try them again.
 */
async function endAfterWork(set: LeaseSet, work: Promise<unknown>): Promise<LockLostError | undefined> {
    let release: Promise<unknown> | undefined;
    const end = () => {
        release = set.end();
    };
    work.then(end, end);
    await new Promise((resolve) => setImmediate(resolve));
    await release;
    return set.findLoss();
}

function enterScopeOfAll(set: LeaseSet): Scope {
    const scope = enterScope(set.members[0] as Lease);
    scope.set = set;
    scope.leasesByKey = new Map();
    for (const lease of set.members) {
        const { key } = lease.lock;
        const known = scope.leasesByKey.get(key);
        if (known === undefined) {
            scope.leasesByKey.set(key, [lease]);
            countBodies(key, 1);
        } else {
            known.push(lease);
        }
    }
    return scope;
}

function leaveScopeOfAll(scope: Scope, set: LeaseSet): void {
    for (const key of scope.leasesByKey?.keys() ?? []) {
        countBodies(key, -1);
    }
    scope.set = undefined;
    scope.leasesByKey = undefined;
    leaveScope(scope, scope.lease as Lease, set.loss !== undefined);
}

/** Returns what a `using` throws if it has ended with `error`, and its release has found `loss`. */
function errorAfterLoss(
    held: Lease | LeaseSet,
    loss: LockLostError,
    error: unknown,
    work: Promise<unknown> | undefined,
): unknown {
    work?.catch((late) => late !== error && logLateError("members" in held ? held.members : [held], loss, late));
    if (error === held.loss) {
        // `loss` was created in the `using`, so its stack shows the caller. The stack of `held.loss` does not.
        return loss;
    }
    return isLossOf(error, loss.lock ?? held.name) ? error : new LockLostError(loss.message, { ...loss, cause: error });
}

function isLossOf(error: unknown, name: string): boolean {
    return error instanceof LockLostError && error.lock === name;
}

/** Logs an error that a body throws after one of its leases was lost. The caller of `using` has already been given the loss. */
function logLateError(leases: readonly Lease[], loss: LockLostError, error: unknown): void {
    // Work that a lease's signal stopped throws the loss, an error caused by it, or an AbortError. Those are expected.
    const { cause, name } = (error ?? {}) as Partial<Error>;
    if (name !== "AbortError" && !leases.some((lease) => isLossOf(error, lease.name) || isLossOf(cause, lease.name))) {
        const text = `the body of a using() threw after its lease was lost: ${inspect(error)}`;
        warn(text, { lock: loss.lock ?? (leases[0] as Lease).name });
    }
}

/** Whether any running body may hold one of these locks. This is much cheaper than `locksOfAwaitingBodies`. @internal */
export function isHeldByAnyBody(locks: readonly Lock[]): boolean {
    return bodiesByKey.size > 0 && locks.some(({ key }) => bodiesByKey.has(key));
}

/** Returns the locks that are held by the bodies that await the running function. Of a set, only those with these keys. @internal */
export function locksOfAwaitingBodies(keys: readonly string[]): Lock[] {
    return awaitingFunctions().flatMap((name) => {
        const { lease, leasesByKey } = scopesByName.get(name) ?? {};
        const leases = leasesByKey ? keys.flatMap((key) => leasesByKey.get(key) ?? []) : [lease];
        return leases.flatMap((one) => (one?.isHeld() ? [one.lock] : []));
    });
}
