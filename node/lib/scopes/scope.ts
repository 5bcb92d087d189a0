/** Runs the body of a `using`, and knows which locks the running bodies hold. */

import type { Lease } from "../api/lease.js";
import type { LeaseSet } from "../api/leases.js";
import type { Lock } from "../api/lock.js";
import { LockLostError } from "../base/error.js";
import { awaitingFunctions } from "./async-stack.js";
import { finishWork } from "./unfinished-work.js";

/** A function that runs while a lock is held. */
export type Body<T> = (lease: Lease) => T | PromiseLike<T>;

/** Runs one body at a time. Its function has a unique name, which identifies the body in an async stack. */
interface Scope {
    readonly name: string;
    readonly run: <T>(body: Body<T>, lease: Lease) => Promise<T>;
    /** The running body's lease. A body that only waits for the loss would otherwise be garbage-collected with its lease. */
    lease: Lease | undefined;
    /** The set of leases, if the body holds several locks. This reference keeps it from being garbage-collected. */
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

function leaveScope(scope: Scope): void {
    for (const key of scope.leasesByKey?.keys() ?? []) {
        countBodies(key, -1);
    }
    countBodies((scope.lease as Lease).lock.key, -1);
    scope.lease = undefined;
    scope.set = undefined;
    scope.leasesByKey = undefined;
    if (idleScopes.length < MAX_IDLE_SCOPES) {
        idleScopes.push(scope);
    } else {
        scopesByName.delete(scope.name);
    }
}

/** Runs the body of a `using` to its end, even after a loss, and releases the lock. @internal */
export function runBody<T>(lease: Lease, body: Body<T>): Promise<T> {
    return runInScope(enterScope(lease), lease, body);
}

/** Like `runBody` for a set. After a loss, the body keeps the intact leases until it ends. @internal */
export function runBodyWithAll<T>(set: LeaseSet, body: () => T | PromiseLike<T>): Promise<T> {
    return runInScope(enterScopeOfAll(set), set, body);
}

async function runInScope<T>(scope: Scope, held: Lease | LeaseSet, body: Body<T>): Promise<T> {
    let outcome: T;
    try {
        // The event loop may have been blocked since the grant, and the body must not begin without the lock.
        held.check();
        outcome = await scope.run(body, scope.lease as Lease);
        const pending = finishWork(outcome, held.name);
        if (pending !== undefined) {
            await pending;
        }
    } catch (error) {
        leaveScope(scope);
        const loss = await held.end();
        throw loss === undefined ? error : errorAfterLoss(held, loss, error);
    }
    leaveScope(scope);
    const loss = await held.end();
    if (loss !== undefined) {
        throw loss;
    }
    return outcome;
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

/** Returns what a `using` throws if its body has ended with `error`, and its release has found `loss`. */
function errorAfterLoss(held: Lease | LeaseSet, loss: LockLostError, error: unknown): unknown {
    // Work that the signal stops throws the signal's reason, or an AbortError that is caused by it.
    const { name, cause } = Object(error) as Partial<Error>;
    if (held.loss !== undefined && (name === "AbortError" ? cause : error) === held.loss) {
        // `loss` was created in the `using`, so its stack shows the caller. The stack of `held.loss` does not.
        return loss;
    }
    const isSameLoss = error instanceof LockLostError && error.lock === (loss.lock ?? held.name);
    return isSameLoss ? error : new LockLostError(loss.message, { ...loss, cause: error });
}

/** Whether any running body may hold one of these locks. This is much cheaper than `locksOfAwaitingBodies`. @internal */
export function isHeldByAnyBody(locks: readonly Lock[]): boolean {
    return bodiesByKey.size > 0 && locks.some(({ key }) => bodiesByKey.has(key));
}

/**
 * Returns the locks of the `using` bodies that await the running function. From a body with several locks, it returns only those
 * with one of these keys.
 *
 * @internal
 */
export function locksOfAwaitingBodies(keys: readonly string[]): Lock[] {
    return awaitingFunctions().flatMap((name) => {
        const { lease, leasesByKey } = scopesByName.get(name) ?? {};
        const leases = leasesByKey ? keys.flatMap((key) => leasesByKey.get(key) ?? []) : [lease];
        return leases.flatMap((one) => (one?.isHeld() ? [one.lock] : []));
    });
}
