/** `Lock`: a lock's name and options, and the ways to acquire it. */

import { native } from "#binary";
import { reasonOf } from "../base/abort.js";
import { InvalidArgumentError, unwrap } from "../base/error.js";
import { inspectNamed, quoted } from "../base/text.js";
import { abortableOutcome, numbers, outcome, port } from "../engine/port.js";
import type { Lock as Native } from "../native.js";
import { letCallersAwait } from "../scopes/async-stack.js";
import { awaitUnlessNested, deadlockError, findNesting, type Wait } from "../scopes/deadlock.js";
import { type Body, isHeldByAnyBody, runBody } from "../scopes/scope.js";
import { generatorError, isGeneratorFunction } from "../scopes/unfinished-work.js";
import type { Client } from "./client.js";
import { isObserved, observe } from "./diagnostics.js";
import { Lease } from "./lease.js";
import {
    type AcquireOptions,
    checkAcquire,
    checkTryAcquire,
    type LockOptions,
    refuseWork,
    type TryAcquireOptions,
    unrunWorkError,
} from "./options.js";

/** After how many ms of an outage a wait without a timeout fails. @internal */
export const OUTAGE_LIMIT_MS = 30_000;

/** A lease that the engine has delivered, and that its caller has not accepted yet. */
interface Grant {
    readonly lease: number;
    readonly fence: number;
    readonly waited: number;
}

function toGrant(granted: number, lease: number, fence: number, waited: number): Grant | null {
    return granted ? { lease, fence, waited } : null;
}

/**
 * A named lock and its options. {@link Client.lock} creates it.
 *
 * Prefer {@link using}, which always releases the lock. {@link acquire} and {@link tryAcquire} return a {@link Lease} that the caller
 * has to release. Waiters are served in the order of their arrival.
 *
 * The object holds nothing itself, so it can be reused and shared by concurrent callers: each acquire returns its own lease. Locks
 * are not reentrant: a second acquire waits until the first lease ends. In the body of a `using`, that wait would never end, so the
 * call throws a `WouldDeadlockError`.
 *
 * @example
 * ```ts
 * import { AcquireTimeoutError, connect } from "fencelock";
 *
 * await using client = await connect();
 * const lock = client.lock("orders", { ttl: 30_000 });
 *
 * const result = await lock.using({ timeout: 5000 }, async () => "shipped");
 * console.log(result); // prints: shipped
 *
 * const lease = await lock.acquire();
 * try {
 *     console.log(await lock.tryAcquire()); // prints: null
 *     const error = await lock.acquire({ timeout: 100 }).catch((error: unknown) => error);
 *     console.log(error instanceof AcquireTimeoutError); // prints: true
 * } finally {
 *     await lease.release();
 * }
 * ```
 */
export class Lock {
    /** The lock's name. */
    readonly name: string;
    /** The client that created this lock. */
    readonly client: Client;

    /** The engine's lock with this one's options. Locks with other names may share it. */
    readonly #native: Native;
    /** The name to pass to a handle that may be shared. */
    #nameForHandle: string | undefined;
    /** @internal */
    readonly isRenewed: boolean;
    /** Whether a lease lasts until its release: it is renewed, and has no `maxHold`. Only then can a body wait for itself. @internal */
    readonly lastsUntilRelease: boolean;
    /** @internal */
    readonly allowsSeveralHolders: boolean;
    /** Whether the client may keep the lock between its callers. An acquire may then succeed without a round trip. @internal */
    readonly lingers: boolean;
    /** Whether the end of a `using` may skip the wait for the server, because of `linger` or `confirmRelease: false`. @internal */
    readonly mayLeaveAtOnce: boolean;
    readonly #options: LockOptions;
    /** This lock, and those that are acquired with it. */
    #allLocks: readonly Lock[] = [this];

    private constructor(handle: Native, name: string, client: Client, options: LockOptions = {}) {
        if (!(handle instanceof native.Lock)) {
            throw new InvalidArgumentError(
                'a client makes a Lock; write client.lock("orders"), or without a client new DistributedLock("orders")',
            );
        }
        const { renew = true, maxHold, shared = false, slots } = options;
        this.#options = options;
        this.#native = handle;
        this.name = name;
        this.client = client;
        this.isRenewed = renew;
        this.lastsUntilRelease = renew && maxHold === undefined;
        this.allowsSeveralHolders = shared || slots !== undefined;
        this.lingers = options.linger !== undefined;
        this.mayLeaveAtOnce = this.lingers || options.confirmRelease === false;
    }

    /** Wraps a handle from `LockHandles`, which has validated the name. @internal */
    static of(handle: Native, name: string, client: Client, options: LockOptions): Lock {
        const lock = new Lock(handle, name, client, options);
        lock.#nameForHandle = name;
        return lock;
    }

    /** Returns the engine's lock with this one's name. */
    #ownHandle(): Native {
        return this.#native.name === this.name ? this.#native : unwrap(this.#native.withName(this.name));
    }

    /** Returns a lock that acquires this one and the others together. `Lease.withOthers` returns the others' leases. @internal */
    withOthers(others: readonly Lock[]): Lock {
        // Passing a handle to the engine costs more than passing a name, and most sets have the same options throughout.
        const areAlike = others.every((other) => other.#native === this.#native);
        const handles = areAlike ? [] : others.map((other) => other.#native);
        const names = others.map((other) => other.name);
        const handle = unwrap(this.#ownHandle().withOthers(handles, names));
        const all = new Lock(handle, this.name, this.client, this.#options);
        all.#allLocks = [this, ...others];
        return all;
    }

    /** Returns the lock for one tick of a job that runs once. @internal */
    once(tick: string, keep: number | undefined): Lock {
        const handle = unwrap(this.#ownHandle().once(tick, keep));
        return new Lock(handle, handle.name, this.client, this.#options);
    }

    /** The lock's name with the client's prefix. @internal */
    get key(): string {
        return this.client.prefix + this.name;
    }

    /** Whether this lock and the other one exclude each other. @internal */
    excludes(other: Lock): boolean {
        return this.key === other.key && this.client.server === other.client.server;
    }

    /**
     * Acquires the lock, and waits in the queue if it is taken.
     *
     * @param options The timeout (ms; default no limit), and a signal that cancels the wait.
     * @returns The lease. Release it: a discarded lease stays held until the client closes.
     * @throws {AcquireTimeoutError} The timeout passed while another client held the lock.
     * @throws {WouldDeadlockError} The body of a {@link using} that holds the lock awaits this call, which would wait for itself.
     * @throws {UnavailableError} The server was unreachable or could not serve requests until the timeout, or for 30 s without one.
     *   With `outlastOutage`, only a timeout ends the wait.
     * @throws {DeniedError} The server refused the password or a command.
     * @throws {ClosedError} The client was closed.
     * @throws {InvalidArgumentError} An option can't be used.
     * @throws {BackendError} The server answered with an error.
     * @throws The signal's reason, if it aborts. The call then leaves the queue, and releases a lock that was just granted.
     */
    acquire(options?: AcquireOptions): Promise<Lease>;
    acquire(options?: AcquireOptions, work?: unknown): Promise<Lease> {
        if (typeof (work ?? options) === "function") {
            return Promise.reject(unrunWorkError("acquire()"));
        }
        if (isObserved()) {
            return this.#acquireObserved(options ?? {});
        }
        // The fast path: most calls have no options, and need no checks, as no `using` of this thread holds the lock.
        if (options === undefined && !isHeldByAnyBody(this.#allLocks)) {
            return this.#waitInQueue();
        }
        return this.#acquire(options ?? {});
    }

    async #acquireObserved(options: AcquireOptions): Promise<Lease> {
        // A call with invalid options is not reported as an acquire.
        checkAcquire(options);
        return await this.#observe(options, () => this.#acquire(options));
    }

    #observe<T extends Lease | null>(options: AcquireOptions, acquire: () => Promise<T>): Promise<T> {
        return observe({ lock: this, group: this.#options.group ?? "default" }, options, acquire);
    }

    async #acquire(options: AcquireOptions): Promise<Lease> {
        checkAcquire(options);
        const { timeout, signal } = options;
        if (signal?.aborted) {
            throw reasonOf(signal);
        }
        return timeout !== 0 && isHeldByAnyBody(this.#allLocks)
            ? this.#acquireUnlessNested({ locks: this.#allLocks, timeout, signal })
            : this.#waitInQueue(timeout, signal);
    }

    /** @param checked The wait, if it has to be checked for a deadlock while it lasts. */
    #waitInQueue(timeout?: number, signal?: AbortSignal, checked?: Wait): Promise<Lease> {
        const check = this.client.databaseCheck?.wait(timeout ?? this.#outageLimit(), signal);
        if (check !== undefined) {
            return check.then(() => this.#waitInQueue(timeout, signal, checked));
        }
        // The engine takes this shortcut for an acquire that would wait.
        const lease = timeout === 0 ? null : this.#takeLingering();
        if (lease) {
            return Promise.resolve(lease);
        }
        const number = this.#native.beginAcquire(timeout, this.#nameForHandle);
        return this.#awaitGrant(number, signal, checked) as Promise<Lease>;
    }

    /** Returns for how many ms of a server's outage an acquire without a timeout keeps waiting. */
    #outageLimit(): number {
        return this.#options.outlastOutage ? Number.POSITIVE_INFINITY : OUTAGE_LIMIT_MS;
    }

    /** Acquires a lock that the body of some `using` holds. Most such callers are unrelated to that body, and wait as usual. */
    async #acquireUnlessNested(wait: Wait): Promise<Lease> {
        // Reading the stack takes longer than a lingering lock's hand-over, so only the later checks apply to such a lock.
        if (!this.lingers) {
            await letCallersAwait();
            const nesting = findNesting(wait);
            if (nesting !== undefined) {
                const lease = nesting.mayHaveRoom ? await this.#attemptOnce() : null;
                if (lease === null) {
                    throw deadlockError(nesting.lock, wait);
                }
                return lease;
            }
        }
        return await this.#waitInQueue(wait.timeout, wait.signal, wait);
    }

    /** Returns a lease if the lock lingers in this client and no caller holds it. */
    #takeLingering(): Lease | null {
        const taken = this.lingers ? this.#native.takeLingering() : 0;
        return taken ? Lease.granted(taken, numbers[0] as number, 0, this) : null;
    }

    /**
     * Awaits the outcome of an acquire. The event loop may have been blocked since the grant, so the engine decides only now whether
     * the caller gets that lease, or the acquire continues.
     */
    async #awaitGrant(number: number, signal?: AbortSignal, checked?: Wait): Promise<Lease | null> {
        for (let next = number; ;) {
            const pending = signal ? abortableOutcome(next, signal, toGrant) : outcome(next, toGrant);
            const grant = await (checked ? awaitUnlessNested(next, pending, checked) : pending);
            if (grant === null) {
                return null;
            }
            if (port.accept(grant.lease)) {
                return Lease.granted(grant.lease, grant.fence, grant.waited, this);
            }
            next = port.beginResume(grant.lease);
        }
    }

    /**
     * Acquires the lock if it is free at this moment.
     *
     * @param options How long the server may take to respond (ms; default the client's `responseTimeout`, 5000).
     * @returns The lease, or `null` if another client holds the lock or waits for it.
     * @throws {UnavailableError} The server can't be reached, or did not respond in time.
     * @throws The errors of {@link acquire}, except `AcquireTimeoutError` and `WouldDeadlockError`.
     */
    tryAcquire(options?: TryAcquireOptions): Promise<Lease | null>;
    async tryAcquire(options: TryAcquireOptions = {}, work?: unknown): Promise<Lease | null> {
        refuseWork(work ?? options, "tryAcquire()");
        checkTryAcquire(options);
        return isObserved()
            ? this.#observe({}, () => this.#attemptOnce(options.within))
            : this.#attemptOnce(options.within);
    }

    #attemptOnce(within?: number, signal?: AbortSignal): Promise<Lease | null> {
        const check = this.client.databaseCheck?.wait(within, signal);
        if (check !== undefined) {
            return check.then(() => this.#attemptOnce(within, signal));
        }
        return this.#awaitGrant(this.#native.beginTryAcquire(within, this.#nameForHandle), signal);
    }

    /** Like `tryAcquire`, for a periodic job, whose attempt may wait for the end of a recovery pause. @internal */
    tryAcquireForJob(signal?: AbortSignal): Promise<Lease | null> {
        const attempt = () => this.#attemptOnce(undefined, signal);
        return isObserved() ? this.#observe({}, attempt) : attempt();
    }

    /**
     * Takes over a detached lease by a handle that has its text. The lease belongs to this lock, which can be acquired as usual.
     *
     * @internal
     */
    adopt(handle: Native): Promise<Lease> {
        const acquire = () => this.#awaitGrant(handle.beginAcquire()) as Promise<Lease>;
        return isObserved() ? this.#observe({}, acquire) : acquire();
    }

    /**
     * Acquires the lock, runs a function with the lease, and releases the lock.
     *
     * The call settles only when the function has ended. If the lease is lost, `lease.signal` aborts at once, so pass it to long
     * work. The call then rejects with a {@link LockLostError}. An error of the function is its `cause`, unless the signal has
     * caused that error.
     *
     * An acquire of the same lock inside your function is *nested*, whichever client it uses. If your function awaits the nested
     * acquire, that acquire throws `WouldDeadlockError`. Otherwise the nested acquire waits until `using` releases the lock. If
     * the outer lease has `maxHold` or `renew: false`, an awaited acquire doesn't throw, but waits until that lease is lost.
     *
     * - **fencelock can overlook a nested acquire**, because it relies on V8's async stack trace. The acquire then waits instead
     *   of throwing. If that acquire uses the same client as `using`, fencelock logs a warning with the lock's name after 10 s.
     *   fencelock overlooks a nested acquire:
     *   - in Bun
     *   - if a compiler has turned your `async` functions into generators
     *   - if the call stack is more than about 200 calls deep
     *   - if several functions await the same acquire
     *   - if the acquire's result passes through a callback, for example in p-queue, in a stream or in `new Promise`
     * - **Inside `using`, don't await another task that takes the same lock**, even through `Promise.race`. The other task's
     *   acquire throws `WouldDeadlockError`, even if you started that task before you called `using`.
     * - **For a lock with the `linger` option**, a nested acquire throws `WouldDeadlockError` after 10 ms instead of at once.
     * - **For a semaphore or a shared lock**, fencelock checks for nesting only at the moment of the call, and throws only if the
     *   lock can't be granted at once. If you store the nested acquire's promise and await it later, fencelock overlooks the
     *   nesting.
     *
     * @param options The options of {@link acquire}.
     * @param body The function to run under the lock.
     * @returns The function's result. For an array of promises, the lock is held until all have settled, and a rejection is
     *   thrown. A returned stream is read without the lock, so finish it in the function, as by `await pipeline(…)`.
     * @throws {LockLostError} The lease was lost.
     * @throws {InvalidArgumentError} The function is a generator or returns one, which would run after the release.
     * @throws The errors of {@link acquire} and of the function.
     */
    using<T>(options: AcquireOptions, body: Body<T>): Promise<T>;
    /** Acquires the lock without a timeout, runs a function with the lease, and releases the lock. */
    using<T>(body: Body<T>): Promise<T>;
    async using<T>(...given: [AcquireOptions, Body<T>] | [Body<T>]): Promise<T> {
        const [options, body] = given.length === 1 ? [undefined, given[0]] : given;
        if (typeof body !== "function") {
            throw new InvalidArgumentError(
                `lock ${quoted(this.name)}: using() has no function to run; give it last: using({ timeout }, async (lease) => …)`,
                { lock: this.name },
            );
        }
        if (isGeneratorFunction(body)) {
            throw generatorError(this.name);
        }
        if (given.length !== 1) {
            checkAcquire(given[0], "using()");
        }
        return await this.run(await this.acquire(options), body);
    }

    /** Runs the body of a `using`, and releases the lock. @internal */
    run<T>(lease: Lease, body: Body<T>): Promise<T> {
        return runBody(lease, body);
    }

    /** Formats the lock for `console.log`, without a name that has a password. */
    [Symbol.for("nodejs.util.inspect.custom")](): unknown {
        return inspectNamed(this);
    }
}
