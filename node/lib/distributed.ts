/** `DistributedLock`: a lock with only `acquire` and `release`. */

import { Client, URL_VARIABLE } from "./client.js";
import {
    AcquireCancelledError,
    AcquireTimeoutError,
    InvalidArgumentError,
    LockLostError,
    NotHeldError,
} from "./error.js";
import type { Lease } from "./lease.js";
import type { Lock } from "./lock.js";
import { warn } from "./log.js";
import { check, ms, text } from "./options.js";
import { isRedisClient, type RedisClient } from "./redis-clients.js";
import { clientFor, clientOf } from "./shared-clients.js";
import { beginAcquire, endOwn, knownLeases, lastStep, type Step } from "./steps.js";
import { quoted } from "./text.js";

const DEFAULT_URL = "redis://localhost:6379/0";
const DEFAULT_TIMEOUT = 8000;
/** Less than the time to wait, so that a wait outlasts the lease of a crashed holder. */
const DEFAULT_TTL = 4000;

// These are kept from the beginning, as test frameworks replace them later.
const { nextTick } = process;
const { queueMicrotask, setImmediate, setTimeout } = globalThis;

let told = false;

/** Options of a {@link DistributedLock}. */
export interface DistributedLockOptions {
    /**
     * The server. Default: the environment variable `FENCELOCK_URL` at the first acquire, otherwise `redis://localhost:6379/0`
     * with a warning. All locks of a process with the same URL share one client.
     */
    url?: string | undefined;
    /** The client to use instead of a URL. */
    client?: Client | undefined;
    /** How many ms a crashed holder blocks others. Default 4000, which is less than others wait. */
    ttl?: number | undefined;
    /** The longest wait of `acquire` in ms; 0 makes one attempt. Default 8000. */
    timeout?: number | undefined;
}

/** The same options with a client of ioredis, iovalkey or node-redis, whose settings are read as by `connect`. */
type WithRedisClient = Omit<DistributedLockOptions, "client"> & { client?: Client | RedisClient | undefined };

const OPTIONS = {
    timeout: ms,
    ttl: ms,
    url: text,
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
 * A lock for all processes and hosts that use its name.
 *
 * `acquire()` holds the lock until `release()`, and renews the lease in the background. After a wait without success, it rejects.
 * Make a new object for each request or job. Node can't always identify the caller of `release()`, so parallel requests that share
 * an object can release each other's lock.
 *
 * ```ts
 * const lock = new DistributedLock("orders");
 * await lock.acquire();
 * await lock.release();
 * ```
 */
export class DistributedLock {
    /** The lock's name. */
    readonly name: string;

    /** The lock, from the first acquire on. */
    #lock: Lock | undefined;
    readonly #find: () => Lock;
    readonly #timeout: number;
    /** How many calls of `acquire` wait. */
    #waiting = 0;
    /** The latest call that acquired the lock, until its release. */
    #held: Step | undefined;
    /** The call that has just ended, while the function that made it runs. */
    #ended: Step | undefined;
    /** Whether functions run whose call has just failed, and that have not released since. */
    #failing = false;
    /** Whether functions have released locks that they acquired themselves. From then on, no other function may do it for them. */
    #owned = false;

    /** Describes a lock on the server of a Redis client. */
    constructor(name: string, options: WithRedisClient);
    /**
     * Describes the lock. Nothing is sent.
     *
     * @throws {InvalidArgumentError} The name or an option can't be used, or both `url` and `client` are given.
     */
    constructor(name: string, options?: DistributedLockOptions);
    constructor(name: string, options: WithRedisClient = {}) {
        text(name, "the name");
        const lock = `lock ${quoted(name)}`;
        if (typeof options === "string" || options instanceof Client) {
            throw new InvalidArgumentError(`${lock}: give URL or client by name: { url }, or { client }`, {
                lock: name,
            });
        }
        check(options, OPTIONS, `DistributedLock(${quoted(name)})`, HINTS);
        const { url, client, ttl = DEFAULT_TTL, timeout = DEFAULT_TIMEOUT } = options;
        if (url !== undefined && client !== undefined) {
            throw new InvalidArgumentError(`${lock}: both url and client are given; give one`, { lock: name });
        }
        this.name = name;
        this.#timeout = timeout;
        const given = client ? clientOf(client) : url === undefined ? undefined : clientFor(url);
        // Settings are often loaded after the modules, so the first acquire reads the environment.
        this.#find = () => (given ?? clientFor(fromEnvironment())).lock(name, { ttl });
        // This refuses a wrong name or option at once.
        (given ?? clientFor(DEFAULT_URL)).lock(name, { ttl });
    }

    /** The lease of the calling function, for `fence`, `isHeld()` and `signal`; `null` if it holds nothing. */
    get lease(): Lease | null {
        return this.#mine()?.lease ?? null;
    }

    /**
     * Acquires the lock, and holds it until `release()`.
     *
     * @returns True, once the lock is held.
     * @throws {AcquireTimeoutError} The time was over (8 s by default), and another client still held the lock.
     * @throws {AcquireCancelledError} The call was not awaited, and `release()` was called meanwhile.
     * @throws {UnavailableError} The server can't be reached.
     * @throws The errors of `Lock.acquire`.
     */
    acquire(): Promise<true>;
    acquire(options?: unknown): Promise<true> {
        if (options !== undefined) {
            const text = "acquire() takes no options; give them to new DistributedLock(name, { timeout })";
            const { name } = this;
            return Promise.reject(new InvalidArgumentError(`lock ${quoted(name)}: ${text}`, { lock: name }));
        }
        // The step begins here, before anything is awaited, so that the caller goes on with it.
        const known = knownLeases();
        const last = lastStep(this);
        const step = beginAcquire(this);
        step.outer = last?.lease ? last : last?.outer;
        step.nested = last !== undefined && (last === this.#ended || (!last.lease && last.nested));
        step.call = this.#acquire(step, known);
        // An `await` of the promise, or a call of its `then`, reads this first.
        return Object.defineProperty(step.call, "constructor", {
            get() {
                step.awaited = true;
                return Promise;
            },
        });
    }

    async #acquire(step: Step, known: Lease[]): Promise<true> {
        this.#waiting += 1;
        try {
            this.#lock ??= this.#find();
            const lease = await this.#lock.acquire({ timeout: this.#timeout });
            if (step.unwanted) {
                lease.release().catch(() => undefined);
                throw new AcquireCancelledError(
                    `lock ${quoted(this.name)}: release() was called before acquire() was awaited`,
                    { lock: this.name },
                );
            }
            step.lease = lease;
            step.state = "held";
            step.outer = undefined;
            this.#held = step;
            this.#tell(step);
            return true;
        } catch (error) {
            // The call fails in a separate turn. A release() in that turn is the `finally` of the caller, and must not release the
            // lock of another function.
            await new Promise((next) => setImmediate(next));
            step.state = "failed";
            step.error = error;
            this.#failing = true;
            nextTick(() => {
                this.#failing = false;
            });
            this.#tell(step);
            if (
                error instanceof AcquireTimeoutError &&
                known.some((lease) => lease.isHeld() && this.#lock?.excludes(lease.lock))
            ) {
                // The wait was necessary, as Node does not say whether that function awaits this call.
                const why =
                    "it may have waited for itself, as the function that called acquire(), or one around it, seems to hold the lock";
                throw new AcquireTimeoutError(`${error.message}; ${why}`, error);
            }
            throw error;
        } finally {
            this.#waiting -= 1;
        }
    }

    /** Marks the end of a call while the function that made it runs next. */
    #tell(step: Step): void {
        this.#ended = step;
        // The first microtask runs before that function, and the second after it.
        queueMicrotask(() =>
            queueMicrotask(() => {
                this.#ended = undefined;
            }),
        );
    }

    /**
     * Releases the lock that this function acquired, or a function that it awaited. One event's handler may release the lock of
     * another one, until a function has released a lock that it acquired itself.
     *
     * @returns True.
     * @throws {NotHeldError} This function holds nothing. Locks of others stay as they are. If its `acquire()` failed, the `cause` is
     *   that error. A lease that it acquired right before then ends with its TTL, unless it is released.
     * @throws {LockLostError} The lease was lost before.
     * @throws {UnavailableError} The server did not confirm the release. It is repeated in the background until the lease ends.
     */
    async release(): Promise<true> {
        const own = lastStep(this);
        const mine = this.#mine();
        const lease = mine?.lease;
        if (!mine || !lease) {
            this.#failing = false;
            throw this.#refusal(own);
        }
        if (own && (mine === own || mine === own.outer)) {
            this.#owned = true;
            endOwn(this, own);
        }
        if (mine === this.#held) {
            this.#held = undefined;
        }
        mine.lease = null;
        mine.state = "ended";
        await lease.release();
        return true;
    }

    /** Returns the step of the running function's lease. Another function may have acquired it for this one. */
    #mine(): Step | undefined {
        const own = lastStep(this);
        if (own?.lease) {
            return own;
        }
        if (own?.outer?.lease && (own.state === "waiting" || (own.nested && own !== this.#ended))) {
            // The function that called acquire() waits, or knows already that the call failed. This is the function around it.
            return own.outer;
        }
        const held = this.#held;
        if (held === undefined || this.#failing) {
            return undefined;
        }
        if (own === undefined) {
            return this.#owned ? undefined : held;
        }
        // Another function has released it: one that this function awaited, or an unrelated one.
        const unsure = own.state === "ended" && this.#waiting > 0;
        return own.state !== "waiting" && !unsure && held.isAfter(own) ? held : undefined;
    }

    /** Makes the error for a function with this last step that has nothing to release. */
    #refusal(own: Step | undefined): NotHeldError {
        const refused = (why: string, cause?: unknown) =>
            new NotHeldError(`lock ${quoted(this.name)}: ${why}`, { lock: this.name, cause });
        switch (own?.state) {
            case "waiting":
                if (!own.awaited) {
                    own.unwanted = true;
                    own.call?.catch(() => undefined);
                }
                return refused("acquire() is still waiting; await it first");
            case "failed":
                if (own.outer?.lease && own.outer === this.#held) {
                    this.#held = undefined;
                    // Otherwise the lease may be a parallel function's. It is then kept for as long as a function knows it.
                    if (own.nested) {
                        endUnlessReleased(own.outer.lease);
                    }
                }
                return refused(`there is nothing to release, as acquire() failed: ${own.error}`, own.error);
            case "ended":
                this.#owned = true;
                break;
        }
        if (own === undefined && this.#held !== undefined) {
            return refused(
                "another function acquired it, and has to release it; to release it elsewhere, use the lease of " +
                    "client.lock(name).acquire()",
            );
        }
        return refused("it is not held here; release it once, in the function that acquired it");
    }
}

/**
 * Handles a `release()` after the holder's second `acquire()` has failed. That call may be meant for the first lease, or come from
 * an inner function while the holder works on. So the lease is not released, but ends with its TTL unless the holder releases it.
 */
function endUnlessReleased(lease: Lease): void {
    const end = () => {
        if (lease.isHeld()) {
            const message =
                `lock ${quoted(lease.name)}: its lease is not renewed any more, as release() was called after a second acquire() ` +
                "had failed; acquire it only once, and use a new DistributedLock for each job";
            lease.giveUp(new LockLostError(message, { lock: lease.name, reason: "expired" }));
            warn(message);
        }
    };
    // In edge workers, a timer is a number.
    setTimeout(end, lease.remaining()).unref?.();
}

function fromEnvironment(): string {
    const url = process.env[URL_VARIABLE];
    if (!url && !told) {
        told = true;
        warn(
            `DistributedLock uses ${DEFAULT_URL}, as neither url nor ${URL_VARIABLE} is set. Processes on other hosts don't ` +
                "share its locks: set one of the two",
        );
    }
    return url || DEFAULT_URL;
}
