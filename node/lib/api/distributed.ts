/**
 * `DistributedLock`: a lock with only `acquire` and `release`.
 *
 * Each `acquire()` pairs with one `release()`, even if the acquire fails. The release that pairs with a failed acquire frees nothing,
 * because the sequence "acquired, failed, released" is ambiguous: one function may have acquired twice, or two jobs may share the
 * object while the first still works. The next release frees the lease that the failed call waited for. `scopes/steps.ts` tracks which
 * calls are visible to a function.
 */

import {
    AcquireCancelledError,
    AcquireTimeoutError,
    InvalidArgumentError,
    LockLostError,
    NotHeldError,
} from "../base/error.js";
import { setImmediate, setTimeout } from "../base/globals.js";
import { inspectNamed, quoted } from "../base/text.js";
import { warn } from "../engine/log.js";
import { isRedisClient, type RedisClient } from "../redis/clients.js";
import { DatabaseCheck } from "../redis/databases.js";
import { refuseParameters } from "../redis/parameters.js";
import { historyLifetime, lastStep, recordAcquire, recordRelease, type Step, visibleLeases } from "../scopes/steps.js";
import { Client, URL_VARIABLE } from "./client.js";
import type { Lease } from "./lease.js";
import type { Lock } from "./lock.js";
import {
    checkLimit,
    checkMs,
    checkName,
    checkOptions,
    checkText,
    checkUrl,
    refuseWork,
    unrunWorkError,
} from "./options.js";
import { clientFor, clientOf } from "./shared-clients.js";

const DEFAULT_URL = "redis://localhost:6379/0";
/** Outlasts the longest default recovery pause of Redis, which is 10 s. */
const DEFAULT_TIMEOUT = 12_000;
/** Shorter than the default timeout, so that a wait outlasts the lease of a crashed holder. */
const DEFAULT_TTL = 4000;

let hasWarnedOfDefaultUrl = false;

const databaseChecks = new WeakMap<RedisClient, DatabaseCheck>();

/**
 * Warns of a lease that is still held after every function that could release it has ended. The lease is held weakly: if its
 * `DistributedLock` is gone too, the lease is garbage-collected, and logs a warning itself.
 */
const endedHistories = new FinalizationRegistry((weakLease: WeakRef<Lease>) => {
    const lease = weakLease.deref();
    if (lease?.isHeld()) {
        warn(
            `lock ${quoted(lease.name)}: the function that acquired it has ended without release(), so the lock stays held and ` +
                "renewed; release it in a `finally`, and free it now with client.forceRelease(name)",
            { lock: lease.name },
        );
    }
});

/** Options of a {@link DistributedLock}. */
export interface DistributedLockOptions {
    /**
     * The server. Default: the environment variable `FENCELOCK_URL` at the first acquire, otherwise `redis://localhost:6379/0`
     * with a warning. All locks of a process with the same URL share one client.
     */
    url?: string | undefined;
    /** The client to use instead of a URL: fencelock's, or one of ioredis, iovalkey or node-redis, whose settings are read as by `connect`. */
    client?: Client | RedisClient | undefined;
    /** How many ms a crashed holder blocks others. Default 4000, which is shorter than the default timeout. */
    ttl?: number | undefined;
    /** The longest wait of `acquire` in ms; 0 makes one attempt. Default 12000. */
    timeout?: number | undefined;
    /** The longest time in ms that the lock is held. Then the lease is lost, and the lock is free. Default: no limit. */
    maxHold?: number | undefined;
    /** A description of the holder that `inspect` and `fencelock show` report, at most 128 bytes. Default: host and process id. */
    label?: string | undefined;
}

const OPTIONS = {
    timeout: checkMs,
    ttl: checkMs,
    maxHold: checkLimit,
    url: checkUrl,
    label: checkText,
    client(value: unknown) {
        if (!isRedisClient(value) && typeof (value as Partial<Client>)?.lock !== "function") {
            throw new InvalidArgumentError(
                "client is no client of fencelock; give the result of `await connect()`, or a client of ioredis or node-redis",
            );
        }
    },
};

const TTL_HINT = "give ttl for how many ms a crashed holder blocks others";
const HINTS = { acquireTimeout: "give timeout for how many ms to wait", lockTimeout: TTL_HINT, duration: TTL_HINT };

/**
 * A lock for all processes and hosts that use its name. It needs no client, which suits a script. In a service, prefer
 * {@link Client.lock}, which has all options, and other defaults: a TTL of 10 s instead of 4 s, and no limit on a wait instead of 12 s.
 *
 * `acquire()` holds the lock until `release()`, and renews the lease in the background. It rejects if the lock is still taken at the
 * timeout. Create a new object for each request or job: Node can't always identify the caller of `release()`, so parallel requests
 * that share an object can release each other's lock.
 *
 * **If you call `acquire()` twice without releasing the lock**, the second call times out. You must then call `release()` twice,
 * once for each `acquire()`. The first `release()` throws a `NotHeldError`, and the lock stays held and renewed until the second
 * `release()`. This rule keeps the `finally` block of a failed acquire from freeing a lock that is still in use.
 *
 * If you await nothing else between the two `acquire()` calls, the outcome depends on where you catch the timeout:
 *
 * | you catch the timeout | your next `release()` |
 * |---|---|
 * | with `.catch()`, or in an outer function | frees the lock |
 * | in the function that called `acquire()` | fails. Within one TTL of that failure, fencelock stops renewing the lease, and aborts the lease's `signal`. The lock then expires within one more TTL |
 *
 * **If you forget to call `release()`**, fencelock logs a warning. The warning appears at a garbage collection, after every
 * function that could release the lock has ended. The lease of a garbage-collected object is left to expire once this process waits
 * for the lock with the same client. Otherwise it is renewed until `maxHold`, the end of the process, or the close of its client.
 *
 * @example
 * ```ts
 * import { DistributedLock } from "fencelock";
 *
 * const lock = new DistributedLock("orders"); // the URL from FENCELOCK_URL
 * await lock.acquire();
 * try {
 *     console.log(lock.lease?.isHeld()); // prints: true
 * } finally {
 *     await lock.release();
 * }
 * ```
 */
export class DistributedLock {
    /** The lock's name. */
    readonly name: string;

    /** The underlying lock, which the first acquire creates. */
    #lock: Lock | undefined;
    readonly #createLock: () => Lock;
    /** If the program has given a Redis client: the check that it uses the database which its settings name. */
    readonly #databaseCheck: DatabaseCheck | undefined;
    readonly #timeout: number;
    /** How many calls of `acquire` are pending. */
    #pendingCount = 0;
    /** The latest call that acquired the lock, until its release. */
    #holdingStep: Step | undefined;
    /** The acquire that has just settled, for as long as the code that awaited it is running. */
    #resumedStep: Step | undefined;
    /** True from the failure of an acquire until the end of that task of the event loop, or until a `release()` is refused. */
    #hasJustFailed = false;
    /** Whether a function has ever released a lease that it acquired itself. From then on, unrelated functions can't release. */
    #hasOwnerReleased = false;

    /**
     * Creates the lock. Nothing is sent to the server until the first acquire.
     *
     * @throws {InvalidArgumentError} The name or an option can't be used, or both `url` and `client` are given.
     */
    constructor(name: string, options?: DistributedLockOptions);
    constructor(name: string, options: DistributedLockOptions = {}, work?: unknown) {
        checkName(name);
        refuseWork(work ?? options, "DistributedLock()");
        const lock = `lock ${quoted(name)}`;
        if (typeof options === "string" || options instanceof Client) {
            throw new InvalidArgumentError(`${lock}: give URL or client by name: { url }, or { client }`, {
                lock: name,
            });
        }
        checkOptions(options, OPTIONS, `DistributedLock(${quoted(name)})`, HINTS);
        const { url, client, label, maxHold, ttl = DEFAULT_TTL, timeout = DEFAULT_TIMEOUT } = options;
        if (url !== undefined && client !== undefined) {
            throw new InvalidArgumentError(`${lock}: both url and client are given; give one`, { lock: name });
        }
        this.name = name;
        this.#timeout = timeout;
        const own = isRedisClient(client) ? clientOf(client, refuseParameters) : client;
        const given = own ?? (url === undefined ? undefined : clientFor(url));
        this.#databaseCheck = isRedisClient(client) ? databaseCheckOf(client, own as Client) : undefined;
        // Settings are often loaded after the modules, so the first acquire reads the environment.
        this.#createLock = () => (given ?? clientFor(urlFromEnvironment())).lock(name, { ttl, label, maxHold });
        // Creating a lock validates the name and the options now, rather than at the first acquire.
        (given ?? clientFor(DEFAULT_URL)).lock(name, { ttl, label, maxHold });
    }

    /** The lease of the calling function, for `fence`, `isHeld()` and `signal`; `null` if it holds nothing. */
    get lease(): Lease | null {
        return this.#findOwnStep()?.lease ?? null;
    }

    /**
     * Acquires the lock, and holds it until `release()`.
     *
     * @returns True, once the lock is held.
     * @throws {AcquireTimeoutError} The timeout (12 s by default) passed while another client held the lock.
     * @throws {AcquireCancelledError} The call was not awaited, and `release()` was called meanwhile.
     * @throws {UnavailableError} The server can't be reached.
     * @throws The errors of `Lock.acquire`.
     */
    acquire(): Promise<true>;
    acquire(options?: unknown, work?: unknown): Promise<true> {
        if (typeof (work ?? options) === "function") {
            return Promise.reject(unrunWorkError("acquire()"));
        }
        if (options !== undefined) {
            const text = "acquire() takes no options; give them to new DistributedLock(name, { timeout })";
            const { name } = this;
            return Promise.reject(new InvalidArgumentError(`lock ${quoted(name)}: ${text}`, { lock: name }));
        }
        // The step is recorded before the first `await`, so that it is visible to the caller.
        const known = visibleLeases();
        const last = lastStep(this);
        const step = recordAcquire(this);
        step.outer = last?.lease ? last : last?.outer;
        step.isNested = Boolean(last?.lease ? last === this.#resumedStep : last?.isNested && last.outer?.lease);
        if (last?.state === "waiting" || last?.state === "failed") {
            step.run = last.run;
        }
        step.promise = this.#acquire(step, known);
        // Both `await` and `then` read a promise's `constructor`, which reveals that the program waits for the call.
        return Object.defineProperty(step.promise, "constructor", {
            get() {
                step.isAwaited = true;
                return Promise;
            },
        });
    }

    async #acquire(step: Step, known: Lease[]): Promise<true> {
        this.#pendingCount += 1;
        try {
            const check = this.#databaseCheck?.wait(this.#timeout);
            if (check !== undefined) {
                await check;
            }
            // A client that was made from a Redis client is disconnected when it is idle, which invalidates its `Lock` objects.
            const lock = this.#lock === undefined || this.#databaseCheck ? this.#createLock() : this.#lock;
            this.#lock = lock;
            const lease = await lock.client.keepConnected(() => lock.acquire({ timeout: this.#timeout }));
            if (step.isUnwanted) {
                lease.release().catch(() => undefined);
                throw new AcquireCancelledError(
                    `lock ${quoted(this.name)}: release() was called before acquire() was awaited`,
                    { lock: this.name },
                );
            }
            step.lease = lease;
            step.state = "held";
            step.outer = undefined;
            step.run.winner = step;
            step.promise = undefined;
            this.#holdingStep = step;
            // Until an owner has released, any function may release through this object.
            const lifetime = this.#hasOwnerReleased ? historyLifetime(this) : undefined;
            if (lifetime !== undefined) {
                endedHistories.register(lifetime, new WeakRef(lease), lease);
            }
            this.#markResumed(step);
            return true;
        } catch (error) {
            // The call fails in a task of its own on the event loop. A release() in that task comes from the caller's `finally`,
            // and must not release the lock of another function.
            await new Promise((next) => {
                setImmediate(next);
                // This runs right after that task and its microtasks.
                setImmediate(() => {
                    this.#hasJustFailed = false;
                });
            });
            step.state = "failed";
            step.error = error;
            step.run.unpairedFailures += 1;
            if (!step.outer?.lease) {
                step.outer = step.run.winner;
                step.isNested = false;
            }
            this.#hasJustFailed = true;
            this.#markResumed(step);
            if (
                error instanceof AcquireTimeoutError &&
                known.some((lease) => lease.isHeld() && this.#lock?.excludes(lease.lock))
            ) {
                // The call could not fail earlier, as Node does not reveal whether the holder awaits it.
                const why = "an earlier acquire() of this process holds the lock, and locks are not reentrant";
                throw new AcquireTimeoutError(`${error.message}; ${why}`, error);
            }
            throw error;
        } finally {
            this.#pendingCount -= 1;
        }
    }

    /**
     * Sets `#resumedStep` for as long as the code that awaits this acquire runs. Microtasks run in order, so that code runs between
     * the two microtasks below.
     */
    #markResumed(step: Step): void {
        Promise.resolve().then(() => {
            this.#resumedStep = step;
            Promise.resolve().then(() => {
                this.#resumedStep = undefined;
            });
        });
    }

    /**
     * Releases the lock that the calling function acquired, directly or through a function that it awaited. An event handler may
     * release the lock of another handler, but only until some function has released a lock that it acquired itself.
     *
     * @returns True.
     * @throws {NotHeldError} The calling function holds nothing; locks of others are unaffected. If its `acquire()` failed, that
     *   error is the `cause`. If it holds the lock from another `acquire()`, the next `release()` frees it.
     * @throws {LockLostError} The lease was lost before.
     * @throws {UnavailableError} The server did not confirm the release. It is retried in the background until the lease ends.
     */
    async release(): Promise<true> {
        const own = lastStep(this);
        const mine = this.#findOwnStep();
        const lease = mine?.lease;
        if (!mine || !lease) {
            this.#hasJustFailed = false;
            throw this.#refuseRelease(own);
        }
        if (own && (mine === own || mine === own.outer)) {
            this.#hasOwnerReleased = true;
            recordRelease(this, own);
        }
        if (mine === this.#holdingStep) {
            this.#holdingStep = undefined;
        }
        mine.lease = null;
        mine.state = "ended";
        endedHistories.unregister(lease);
        await lease.release();
        return true;
    }

    /** Formats the lock for `console.log`, without a name that has a password. */
    [Symbol.for("nodejs.util.inspect.custom")](): unknown {
        return inspectNamed(this);
    }

    /** Returns the acquire whose lease belongs to the running function. Another function may have acquired it on its behalf. */
    #findOwnStep(): Step | undefined {
        const own = lastStep(this);
        if (own?.lease) {
            return own;
        }
        if (own?.outer?.lease && this.#isMeantForOuter(own)) {
            return own.outer;
        }
        const held = this.#holdingStep;
        if (held === undefined || this.#hasJustFailed) {
            return undefined;
        }
        if (own === undefined) {
            return this.#hasOwnerReleased ? undefined : held;
        }
        // The caller's lease was released by another function. While an acquire is pending, that function and the present holder may
        // be unrelated to the caller.
        const unsure = own.state === "ended" && this.#pendingCount > 0;
        return own.state !== "waiting" && !unsure && held.isAfter(own) ? held : undefined;
    }

    /** Whether a `release()` after this pending or failed acquire is meant for the lease that the acquire waited for. */
    #isMeantForOuter(own: Step): boolean {
        // If the holder caught the failure in another function or a `catch()`, no `release()` pairs with the failed acquire.
        const isCaught = own.isNested && own !== this.#resumedStep;
        const isPaired = own.state === "refused" && own.run.unpairedFailures === 0 && !this.#hasJustFailed;
        return own.state === "waiting" || isCaught || isPaired;
    }

    /** Records a `release()` by a function that has nothing to release, and returns its error. `own` is that function's last step. */
    #refuseRelease(own: Step | undefined): NotHeldError {
        const refused = (why: string, cause?: unknown) =>
            new NotHeldError(`lock ${quoted(this.name)}: ${why}`, { lock: this.name, cause });
        switch (own?.state) {
            case "waiting":
                if (!own.isAwaited) {
                    own.isUnwanted = true;
                    own.promise?.catch(() => undefined);
                }
                return refused("acquire() is still waiting; await it first");
            case "failed":
            case "refused": {
                own.state = "refused";
                own.run.unpairedFailures = Math.max(own.run.unpairedFailures - 1, 0);
                const first = own.outer?.lease;
                if (first && own.outer === this.#holdingStep) {
                    // Drop this reference, so that the lease is garbage-collected, with a warning, once no function can release it.
                    this.#holdingStep = undefined;
                    if (own.isNested) {
                        expireUnlessReleased(first);
                    }
                }
                const advice = first
                    ? "; another acquire() of this object holds the lock: if that is yours, call release() again"
                    : "";
                return refused(`there is nothing to release, as acquire() failed: ${own.error}${advice}`, own.error);
            }
            case "ended":
                this.#hasOwnerReleased = true;
                break;
        }
        if (own === undefined && this.#holdingStep !== undefined) {
            return refused(
                "another function acquired it, and has to release it; to release it elsewhere, acquire it by " +
                    "client.lock(name).acquire() instead, and pass that lease on",
            );
        }
        return refused("it is not held here; release it once, in the function that acquired it");
    }
}

/**
 * Handles a `release()` after the holder's second `acquire()` has failed. The release may be meant for the first lease, or come from
 * an inner function while the holder is still working. So the lease is kept, but expires unless the holder releases it in time.
 */
function expireUnlessReleased(lease: Lease): void {
    const end = () => {
        if (lease.isHeld()) {
            const message =
                `lock ${quoted(lease.name)}: its lease is not renewed any more, as release() was called after a second acquire() ` +
                "had failed; acquire it only once, and use a new DistributedLock for each job";
            lease.giveUp(new LockLostError(message, { lock: lease.name, reason: "expired" }));
            warn(message);
        }
    };
    // In edge workers, a timer is a number, which has no `unref`.
    setTimeout(end, lease.remaining()).unref?.();
}

/** Returns the check that a Redis client uses the database of `client`. Locks with the same two clients share one check. */
function databaseCheckOf(redis: RedisClient, client: Client): DatabaseCheck {
    let check = databaseChecks.get(redis);
    if (check?.client !== client) {
        check = new DatabaseCheck(redis, client);
        databaseChecks.set(redis, check);
    }
    return check;
}

function urlFromEnvironment(): string {
    const url = process.env[URL_VARIABLE];
    if (!url && !hasWarnedOfDefaultUrl) {
        hasWarnedOfDefaultUrl = true;
        warn(
            `DistributedLock uses ${DEFAULT_URL}, as neither url nor ${URL_VARIABLE} is set. Processes on other hosts don't ` +
                "share its locks: set one of the two",
        );
    }
    return url || DEFAULT_URL;
}
