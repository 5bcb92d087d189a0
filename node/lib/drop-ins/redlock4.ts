/** A drop-in for the package `redlock` 4. It uses the same keys, so old and new processes exclude each other. All times are in ms. */

import { EventEmitter } from "node:events";
import type { Client } from "../client.js";
import { AcquireTimeoutError, InvalidArgumentError, UnsupportedError } from "../error.js";
import { type AnyClient, lockingClient, onlyClient } from "./clients.js";
import { byTokens, expiring, tokensOf } from "./common.js";
import { answered, patienceOf } from "./outages.js";
import {
    acquireAll,
    attemptsOf,
    DEFAULTS,
    expirationOf,
    isFailure,
    namesOf,
    quitClient,
    refuseScripts,
    withNumbers,
} from "./resources.js";

type Resource = string | string[];
type Callback<T> = (error: Error | null, value?: T) => void;

/** How to wait for a lock, and how long to trust it. */
interface Options {
    /** The share of the TTL by which `expiration` is early. Default 0.01. */
    driftFactor?: number | undefined;
    /** An acquire waits in the queue for `retryCount` times `retryDelay`; with -1 without limit. Default 10. */
    retryCount?: number | undefined;
    /** Default 200. */
    retryDelay?: number | undefined;
    /** It lengthens the wait where it is above `retryDelay`, as no pause of redlock is negative. Default 100. */
    retryJitter?: number | undefined;
}

/** redlock 4 returns promises of Bluebird. A program that uses their own methods has that package installed. */
const promises: Pick<PromiseConstructor, "resolve"> = (() => {
    try {
        return require("bluebird");
    } catch {
        return Promise;
    }
})();

function reported<T>(work: Promise<T>, callback?: Callback<T>): Promise<T> {
    const promise = promises.resolve(work);
    if (callback) {
        // An error of the callback is thrown outside of the promise, as in other callbacks of Node.
        promise.then(
            (value) => process.nextTick(callback, null, value),
            (error) => process.nextTick(callback, error),
        );
    }
    return promise;
}

/** An acquire, an extension or a release has failed. */
class LockError extends Error {
    override readonly name = "LockError";

    constructor(
        message = "Failed to lock the resource.",
        /** How many attempts redlock would have made in that time. */
        readonly attempts?: number,
        options?: { cause?: unknown },
    ) {
        super(message, options);
    }
}

/** Resources that are held until `expiration`. Another process can make the same lock of `resource` and `value`. */
class Lock {
    /** The fencing token of the first resource; `undefined` for a lock that a program has made itself. */
    fence: number | undefined;

    constructor(
        readonly redlock: Redlock,
        public resource: Resource,
        /** The value of the resource's key. Several resources have one each, joined by commas. */
        public value: string,
        /** The end of the lock by `Date.now()`; 0 after a release. */
        public expiration: number,
        /** How many attempts redlock would have made during the wait. */
        public attempts = 1,
        public attemptsRemaining = 0,
    ) {}

    /** As {@link Redlock.unlock}. */
    unlock(callback?: Callback<void>): Promise<void> {
        return this.redlock.unlock(this, callback);
    }

    /** As {@link Redlock.extend}. */
    extend(ttl: number, callback?: Callback<Lock>): Promise<Lock> {
        return this.redlock.extend(this, ttl, callback);
    }
}

/** The locks of one server. Calls fail with a `LockError`; an error of the server is also emitted as `clientError`. */
class Redlock extends EventEmitter {
    static readonly Lock = Lock;
    static readonly LockError = LockError;

    driftFactor = DEFAULTS.driftFactor;
    retryCount = DEFAULTS.retryCount;
    retryDelay = DEFAULTS.retryDelay;
    retryJitter = DEFAULTS.retryJitter;
    readonly #given: AnyClient;

    /**
     * @param servers One client of ioredis, node-redis or fencelock.
     * @throws {InvalidArgumentError} There is not exactly one client, its settings can't be read, or there are custom scripts.
     */
    constructor(
        readonly servers: AnyClient[],
        options?: Options,
    ) {
        super();
        if (servers.length === 0) {
            throw new InvalidArgumentError("Redlock must be instantiated with at least one redis server.");
        }
        refuseScripts(...Object.values(options ?? {}));
        Object.assign(this, withNumbers(DEFAULTS, options));
        this.#given = onlyClient(servers);
    }

    get #client(): Client {
        return lockingClient(this.#given);
    }

    /** Closes the client that the constructor got. */
    quit(callback?: Callback<unknown[]>): Promise<unknown[]> {
        return reported(Promise.all([quitClient(this.#given)]), callback);
    }

    /** Acquires all resources for `ttl`, 24 h at most. The lock is not renewed, and outlasts this process. */
    lock(resource: Resource, ttl: number, callback?: Callback<Lock>): Promise<Lock> {
        return this.lockWithOptions(resource, ttl, {}, callback);
    }

    /** As {@link lock}, with another `retryCount` or `retryDelay`. */
    lockWithOptions(resource: Resource, ttl: number, options: Options, callback?: Callback<Lock>): Promise<Lock> {
        return reported(this.#lock(resource, ttl, options), callback);
    }

    async #lock(resource: Resource, ttl: number, { retryCount, retryDelay }: Options = {}): Promise<Lock> {
        // redlock takes a 0 in these options for no value.
        const timing = {
            ...this,
            retryCount: retryCount || this.retryCount,
            retryDelay: retryDelay || this.retryDelay,
        };
        const client = this.#client;
        const acquiring = acquireAll(client, namesOf(resource), expiring(client, ttl), timing, patienceOf(this.#given));
        const leases = await acquiring.catch((error) => {
            const message = `Exceeded ${timing.retryCount} attempts to lock the resource "${resource}".`;
            throw this.#failure(error, message, attemptsOf(timing));
        });
        const [expiration, attempts] = [expirationOf(ttl, timing, leases), attemptsOf(timing, leases)];
        const lock = new Lock(this, resource, tokensOf(leases), expiration, attempts, timing.retryCount - attempts);
        lock.fence = leases[0]?.fence;
        for (const lease of leases) {
            lease.abandon();
        }
        return lock;
    }

    #failure(cause: unknown, message: string, attempts?: number): unknown {
        if (!isFailure(cause)) {
            return cause;
        }
        if (!(cause instanceof AcquireTimeoutError)) {
            this.emit("clientError", cause);
        }
        return new LockError(message, attempts, { cause });
    }

    /** Returns a disposer for Bluebird's `using`. An error of the release goes to `errorHandler`. */
    disposer(resource: Resource, ttl: number, errorHandler: (error: Error) => void = () => undefined): unknown {
        if (promises === Promise) {
            throw new UnsupportedError("disposer() needs the package bluebird; install it, or use lock() and unlock()");
        }
        const lock = this.lock(resource, ttl) as Promise<Lock> & { disposer(end: (lock: Lock) => unknown): unknown };
        return lock.disposer((held) => held.unlock().catch(errorHandler));
    }

    /** Releases a lock. It fails if the lock had expired or was released before. */
    unlock(lock: Lock, callback?: Callback<void>): Promise<void> {
        lock.expiration = 0;
        return reported(
            this.#change(lock, `Unable to fully release the lock on resource "${lock.resource}".`),
            callback,
        );
    }

    /** Keeps a lock for `ttl` from now on, or longer if it was before. The result is the same lock. */
    extend(lock: Lock, ttl: number, callback?: Callback<Lock>): Promise<Lock> {
        return reported(this.#extend(lock, ttl), callback);
    }

    async #extend(lock: Lock, ttl: number): Promise<Lock> {
        const message = `Cannot extend lock on resource "${lock.resource}" because the lock has already expired.`;
        if (lock.expiration < Date.now()) {
            throw new LockError(message, 0);
        }
        const expiration = expirationOf(ttl, this);
        await this.#change(lock, message, ttl);
        lock.expiration = expiration;
        return lock;
    }

    async #change({ resource, value }: Lock, message: string, ttl?: number): Promise<void> {
        const names = namesOf(resource);
        const request = () => byTokens(this.#client, names, value, ttl);
        const applied = await answered(patienceOf(this.#given), request).catch((error) => {
            throw this.#failure(error, message, 1);
        });
        if (applied < names.length) {
            throw new LockError(message, 1);
        }
    }

    /** As {@link lock}. */
    acquire(resource: Resource, ttl: number, callback?: Callback<Lock>): Promise<Lock> {
        return this.lock(resource, ttl, callback);
    }

    /** As {@link lockWithOptions}. */
    acquireWithOptions(resource: Resource, ttl: number, options: Options, callback?: Callback<Lock>): Promise<Lock> {
        return this.lockWithOptions(resource, ttl, options, callback);
    }

    /** As {@link unlock}. */
    release(lock: Lock, callback?: Callback<void>): Promise<void> {
        return this.unlock(lock, callback);
    }
}

type Types = { Lock: Lock; LockError: LockError; Options: Options };

declare namespace Redlock {
    export type Lock = Types["Lock"];
    export type LockError = Types["LockError"];
    export type Options = Types["Options"];
}

export = Redlock;
