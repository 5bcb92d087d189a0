/** A lock: its name and options. */

import { native } from "#binary";
import { onAbort, reasonOf } from "./abort.js";
import { getReady } from "./awaiting.js";
import type { Client } from "./client.js";
import { isObserved, observe } from "./diagnostics.js";
import { AcquireTimeoutError, InvalidArgumentError, made, withLimit } from "./error.js";
import { Lease } from "./lease.js";
import { warn } from "./log.js";
import type { Lock as Native } from "./native.js";
import {
    type AcquireOptions,
    checkAcquire,
    checkTryAcquire,
    type LockOptions,
    type TryAcquireOptions,
} from "./options.js";
import { numbers, outcome, outcomeUnless, port } from "./port.js";
import { type Body, deadlockOf, inScope, mayDeadlock, runBody } from "./scope.js";
import { quoted } from "./text.js";

/** The longest pause in ms before a wait checks again whether it waits for itself. */
const LONGEST_LOOK = 10_000;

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
 * A lock's name and options. `Client.lock` makes it.
 *
 * Use a lock as often as needed, also at the same time. Each acquire returns its own {@link Lease}. Locks are not reentrant: a
 * second acquire waits until the first lease ends. In the body of a `using`, that wait would never end, so the call throws.
 */
export class Lock {
    /** The lock's name. */
    readonly name: string;
    /** The lock's client. */
    readonly client: Client;

    readonly #native: Native;
    /** Whether a lease lasts until its release. */
    readonly #lasting: boolean;
    readonly #hasRoomForOthers: boolean;
    /** Whether the client may keep the lock between its callers. Then a caller needs no turn of the event loop. @internal */
    readonly lingers: boolean;
    /** Whether the end of a scope may need no answer of the server. @internal */
    readonly leavesAtOnce: boolean;
    readonly #options: LockOptions;
    /** This lock, and those that are acquired with it. */
    #together: readonly Lock[] = [this];

    private constructor(described: Native, name: string, client: Client, options: LockOptions = {}) {
        if (!(described instanceof native.Lock)) {
            throw new InvalidArgumentError(
                'a client makes a Lock; write client.lock("orders"), or without a client new DistributedLock("orders")',
            );
        }
        const { renew = true, maxHold, shared = false, slots } = options;
        this.#options = options;
        this.#native = described;
        this.name = name;
        this.client = client;
        this.#lasting = renew && maxHold === undefined;
        this.#hasRoomForOthers = shared || slots !== undefined;
        this.lingers = options.linger !== undefined;
        this.leavesAtOnce = this.lingers || options.confirmRelease === false;
    }

    /** Makes the lock that `Client.lock` describes. @internal */
    static of(described: Native, name: string, client: Client, options: LockOptions): Lock {
        return new Lock(described, name, client, options);
    }

    /** Joins this lock with others. Its lease has those of the others. @internal */
    withOthers(others: readonly Lock[]): Lock {
        const described = made(this.#native.withOthers(others.map((other) => other.#native)));
        const all = new Lock(described, this.name, this.client, this.#options);
        all.#together = [this, ...others];
        return all;
    }

    /** Makes the lock of a job that runs once for each tick. @internal */
    once(tick: string, keep: number | undefined): Lock {
        const described = made(this.#native.once(tick, keep));
        return new Lock(described, described.name, this.client, this.#options);
    }

    /** Whether this lock and the other one exclude each other. @internal */
    excludes({ client, name }: Lock): boolean {
        const { server, prefix } = this.client;
        return prefix + this.name === client.prefix + name && server === client.server;
    }

    /**
     * Acquires the lock, and waits in the queue if it is taken.
     *
     * @param options The longest wait (ms; default no limit), and a signal that ends the wait.
     * @returns The lease. Keep it: a discarded lease is not renewed, and expires.
     * @throws {AcquireTimeoutError} The time was over, and another client still held the lock.
     * @throws {WouldDeadlockError} The body of a {@link using} that holds the lock awaits this call, which would wait for itself.
     * @throws {UnavailableError} The server could not be reached, or could not serve, until the timeout; without one, for 30 s.
     * @throws {DeniedError} The server refused the password or a command.
     * @throws {ClosedError} The client was closed.
     * @throws {InvalidArgumentError} An option can't be used.
     * @throws {BackendError} The server answered with an error.
     * @throws The signal's reason, if it aborts. The call then leaves the queue, and releases a lock that was just granted.
     */
    acquire(options?: AcquireOptions): Promise<Lease> {
        if (isObserved()) {
            return this.#acquireObserved(options ?? {});
        }
        // Most calls are like this, and must not pay for the checks below.
        if (options === undefined && !inScope()) {
            return this.#wait();
        }
        return this.#acquire(options ?? {});
    }

    async #acquireObserved(options: AcquireOptions): Promise<Lease> {
        // A call with wrong options is no acquire.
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
        return timeout !== 0 && mayDeadlock(this.#together)
            ? this.#acquireInside(options)
            : this.#wait(timeout, signal);
    }

    #wait(timeout?: number, signal?: AbortSignal): Promise<Lease> {
        const lease = this.#taken();
        return lease
            ? Promise.resolve(lease)
            : (this.#accept(this.#native.beginAcquire(timeout), signal) as Promise<Lease>);
    }

    /**
     * Waits in the context of a `using` that holds the lock. If its body awaits this call, the wait is a deadlock. If the body, or a
     * queue of jobs, only started the call, the wait ends with the body.
     */
    async #acquireInside({ timeout, signal }: AcquireOptions): Promise<Lease> {
        // One more may hold the lock, unless a waiter needs it alone.
        const free = this.#hasRoomForOthers ? await this.#try() : null;
        if (free) {
            return free;
        }
        const ready = await getReady();
        const found = new AbortController();
        const over = signal && onAbort(signal, () => found.abort(reasonOf(signal)));
        let waiting: Promise<Lease> | undefined;
        // The caller may await this later, so the check is repeated.
        for (let pause = 10; ; pause = Math.min(pause * 10, LONGEST_LOOK)) {
            const deadlock = deadlockOf(this.#together, ready);
            if (deadlock !== undefined) {
                waiting?.catch(() => undefined);
                found.abort(deadlock);
                throw timeout === undefined ? deadlock : withLimit(deadlock);
            }
            waiting ??= this.#wait(timeout, found.signal).finally(over);
            if (await endsWithin(waiting, pause)) {
                return waiting.catch((error) => this.#explain(error));
            }
            if (pause === LONGEST_LOOK / 10) {
                warn(`a call inside a using() waits for the same lock; if the body awaits that call, neither ends`, {
                    lock: this.name,
                });
            }
        }
    }

    #explain(error: unknown): never {
        if (error instanceof AcquireTimeoutError && mayDeadlock(this.#together)) {
            const why = "it may have waited for itself, as the using() that started this call still holds the lock";
            throw new AcquireTimeoutError(`${error.message}; ${why}`, error);
        }
        throw error;
    }

    /** Returns a lease if the client keeps the lock and no caller holds it. */
    #taken(): Lease | null {
        const taken = this.lingers ? this.#native.takeLingering() : 0;
        return taken ? Lease.granted(taken, numbers[0] as number, 0, this) : null;
    }

    /**
     * Awaits the outcome of an acquire. The event loop may have been blocked since the grant, so the engine decides only now whether
     * the caller gets that lease, or the acquire continues.
     */
    async #accept(number: number, signal?: AbortSignal): Promise<Lease | null> {
        for (let next = number; ; ) {
            const grant = await (signal ? outcomeUnless(next, signal, toGrant) : outcome(next, toGrant));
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
     * @param options How long the server may take to answer (ms; default the client's `responseTimeout`, 5000).
     * @returns The lease, or `null` if another client holds the lock or waits for it.
     * @throws {UnavailableError} The server can't be reached, or has not answered in time.
     * @throws The errors of {@link acquire}, except `AcquireTimeoutError` and `WouldDeadlockError`.
     */
    async tryAcquire(options: TryAcquireOptions = {}): Promise<Lease | null> {
        checkTryAcquire(options);
        return isObserved() ? this.#observe({}, () => this.#try(options.within)) : this.#try(options.within);
    }

    #try(within?: number): Promise<Lease | null> {
        return this.#accept(this.#native.beginTryAcquire(within));
    }

    /**
     * Acquires the lock, runs a function with the lease, and releases the lock.
     *
     * If the lease is lost, the call rejects with a {@link LockLostError} at once. The function may still be running, and should
     * check `lease.signal`. An earlier error of the function is the `cause`. A later error is logged as a warning.
     *
     * @param options The options of {@link acquire}.
     * @param body The function to run under the lock.
     * @returns The function's result.
     * @throws {LockLostError} The lease was lost.
     * @throws The errors of {@link acquire} and of the function.
     */
    using<T>(options: AcquireOptions, body: Body<T>): Promise<T>;
    /** Does the same, and waits without limit. */
    using<T>(body: Body<T>): Promise<T>;
    async using<T>(...given: [AcquireOptions, Body<T>] | [Body<T>]): Promise<T> {
        const [options, body] = given.length === 1 ? [{}, given[0]] : given;
        if (typeof body !== "function") {
            throw new InvalidArgumentError(
                `lock ${quoted(this.name)}: using() has no function to run; give it last: using({ timeout }, async (lease) => …)`,
                { lock: this.name },
            );
        }
        checkAcquire(options, "using()");
        return this.run(await this.acquire(options), body);
    }

    /** Runs the body of a `using`, and releases the lock. @internal */
    run<T>(lease: Lease, body: Body<T>): Promise<T> {
        return runBody(lease, body, this.#lasting);
    }
}

/** Whether a promise settles within `ms`. */
function endsWithin(work: Promise<unknown>, ms: number): Promise<boolean> {
    return new Promise((resolve) => {
        const timer = setTimeout(resolve, ms, false);
        const ended = () => {
            clearTimeout(timer);
            resolve(true);
        };
        work.then(ended, ended);
    });
}
