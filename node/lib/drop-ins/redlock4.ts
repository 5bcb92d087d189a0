/**
 * A drop-in for the package `redlock` 4. It uses the same keys, so old and new processes exclude each other. All times are in ms.
 *
 * It returns Bluebird promises only if `bluebird` is installed. Its TypeScript types declare plain promises in either case. The
 * module `fencelock/redlock` lists the differences that all drop-ins have.
 *
 * @module fencelock/redlock4
 */

import { EventEmitter } from "node:events";
import { type Client, TokenAction } from "../api/client.js";
import { AcquireTimeoutError, InvalidArgumentError, UnsupportedError } from "../base/error.js";
import { nextTick } from "../base/globals.js";
import { hidePasswords } from "../base/text.js";
import { type AnyClient, asClientError, holdingClient, lockingClient, onlyClient, outageOf } from "./clients.js";
import { closeSignalOf, quitClient } from "./closing.js";
import {
    actByTokens,
    expiringOptions,
    exposeMessage,
    handleOf,
    remainingOf,
    takers,
    tokensOf,
    type Untyped,
} from "./common.js";
import { extendAll } from "./extensions.js";
import {
    acquireAll,
    attemptsOf,
    chosenValue,
    DEFAULTS,
    expirationOf,
    isFailure,
    meanPauseOf,
    namesOf,
    refuseScripts,
    withNumbers,
} from "./resources.js";
import { REDLOCK_4 } from "./wrappers.js";

type Resource = string | string[];
type Callback<T> = (error: Untyped, value?: T) => void;
type ScriptFunction = (script: string) => string;

/** A client as the types of redlock 4 describe it. Only those of ioredis, iovalkey and node-redis can be used. */
interface CompatibleRedisClient {
    eval(args: (string | number)[], callback?: (error: Error | null, result: Untyped) => void): Untyped;
}

/** How to wait for a lock, and how long to trust it. */
interface Options {
    /** The fraction of the TTL by which `expiration` is early. The default and the minimum are 0.01. */
    driftFactor?: number | undefined;
    /** An acquire waits in the queue for `retryCount` times `retryDelay`; with -1 without limit. Default 10. */
    retryCount?: number | undefined;
    /**
     * The time that each retry adds to the wait. A waiter also polls at this interval, to notice a release by redlock itself.
     * Default 200.
     */
    retryDelay?: number | undefined;
    /** Lengthens the wait if it exceeds `retryDelay`, because redlock's random pauses are never negative. Default 100. */
    retryJitter?: number | undefined;
    /** A custom script. A function is refused. A string has no effect, as in redlock. */
    lockScript?: ScriptFunction | string | undefined;
    /** A custom script, which is treated like `lockScript`. */
    unlockScript?: ScriptFunction | string | undefined;
    /** A custom script, which is treated like `lockScript`. */
    extendScript?: ScriptFunction | string | undefined;
}

/** Bluebird if it is installed, as redlock 4 returns its promises. A program that uses Bluebird's methods has that package. */
const promises: Pick<PromiseConstructor, "resolve"> = (() => {
    try {
        return require("bluebird");
    } catch {
        return Promise;
    }
})();

function withCallback<T>(work: Promise<T>, callback?: Callback<T>): Promise<T> {
    const promise = promises.resolve(work);
    if (callback) {
        // An error of the callback is thrown outside of the promise, as in other callbacks of Node.
        promise.then(
            (value) => nextTick(callback, null, value),
            (error) => nextTick(callback, error),
        );
    }
    return promise;
}

/** Returns redlock's message for an acquire or an extension that the server has refused. */
function exceededText(retryCount: number, resource: Resource): string {
    return `Exceeded ${retryCount} attempts to lock the resource "${resource}".`;
}

/** An acquire, an extension or a release has failed. */
class LockError extends Error {
    override readonly name = "LockError";

    constructor(
        message = "Failed to lock the resource.",
        /** How many attempts redlock would have made before it failed. */
        public attempts = 0,
        options?: { cause?: unknown },
    ) {
        super(hidePasswords(String(message)), options);
        exposeMessage(this);
    }
}

/** Resources that are held until `expiration`. Another process can recreate the lock from `resource` and `value`. */
class Lock {
    /** The fencing token of the first resource; `undefined` for a lock that a program has constructed. */
    fence?: number | undefined;
    /** How many retries redlock would have had left when it got the lock. */
    attemptsRemaining?: Untyped;

    constructor(
        public redlock: Untyped,
        /** One resource, or a list of them. */
        public resource: Untyped,
        /** The value of the resources' keys. Where each has its own, they are joined by commas. */
        public value: Untyped,
        /** When the lock expires, by `Date.now()`; 0 after a release. */
        public expiration: number,
        /** How many attempts redlock would have made during the wait. */
        public attempts = 1,
        attemptsRemaining = 0,
    ) {
        this.attemptsRemaining = attemptsRemaining;
    }

    /** Releases this lock. See {@link Redlock.unlock}. */
    unlock(callback?: Callback<void>): Promise<void> {
        return this.redlock.unlock(this, callback);
    }

    /** Extends this lock. See {@link Redlock.extend}. */
    extend(ttl: number, callback?: Callback<Lock>): Promise<Lock> {
        return this.redlock.extend(this, ttl, callback);
    }
}

/** The locks of one server. Calls fail with a `LockError`; an error of the server is also emitted as `clientError`. */
class Redlock extends EventEmitter {
    /** The class of a held lock. */
    static readonly Lock = Lock;
    /** The class of the error of a failed call. */
    static readonly LockError = LockError;

    /** The class of a held lock. */
    Lock = Lock;
    /** The class of the error of a failed call. */
    LockError = LockError;
    /** The clients that were passed to the constructor. */
    servers: Untyped[];
    /** The fraction of the TTL by which a lock's `expiration` is early. */
    driftFactor = DEFAULTS.driftFactor;
    /** An acquire waits in the queue for `retryCount` times `retryDelay`; with -1 without limit. */
    retryCount = DEFAULTS.retryCount;
    /** The pause that each retry adds to the wait. */
    retryDelay = DEFAULTS.retryDelay;
    /** Lengthens the wait if it exceeds `retryDelay`. */
    retryJitter = DEFAULTS.retryJitter;
    readonly #givenClient: AnyClient;

    /**
     * @param servers One client of ioredis, node-redis or fencelock.
     * @throws {InvalidArgumentError} There is not exactly one client, its settings can't be read, or there are custom scripts.
     */
    constructor(servers: (AnyClient | CompatibleRedisClient)[], options?: Options) {
        super();
        this.servers = servers;
        if (servers.length === 0) {
            throw new InvalidArgumentError("Redlock must be instantiated with at least one redis server.");
        }
        refuseScripts(...Object.values(options ?? {}));
        Object.assign(this, withNumbers(DEFAULTS, options));
        this.#givenClient = onlyClient(servers);
    }

    get #client(): Client {
        return lockingClient(this.#givenClient);
    }

    /** Closes the client that was passed to the constructor. Waits end, and later acquires and extensions fail. */
    quit(callback?: Callback<Untyped>): Promise<Untyped> {
        return withCallback(Promise.all([quitClient(this.#givenClient)]), callback);
    }

    /** Acquires all resources for `ttl`. The lock is not renewed, and outlasts this process. */
    lock(resource: Resource, ttl: number, callback?: Callback<Lock>): Promise<Lock> {
        return this.lockWithOptions(resource, ttl, {}, callback);
    }

    /** Like {@link lock}, with a different `retryCount` or `retryDelay`. */
    lockWithOptions(resource: Resource, ttl: number, options: Options, callback?: Callback<Lock>): Promise<Lock> {
        return withCallback(this.#lock(resource, ttl, options), callback);
    }

    async #lock(resource: Resource, ttl: number, { retryCount, retryDelay }: Options = {}): Promise<Lock> {
        // redlock treats a 0 in these options as missing.
        const timing = {
            driftFactor: this.driftFactor,
            retryJitter: this.retryJitter,
            retryCount: retryCount || this.retryCount,
            retryDelay: retryDelay || this.retryDelay,
        };
        const given = this.#givenClient;
        const client = this.#client;
        const options = expiringOptions(client, ttl, outageOf(given), chosenValue(this));
        options.pollInterval = meanPauseOf(timing);
        const names = namesOf(resource);
        const wanted = { given, client, caller: REDLOCK_4, name: names[0], signal: closeSignalOf(given) };
        const leases = await acquireAll(wanted, names, options, timing).catch((error) => {
            throw this.#failure(error, exceededText(timing.retryCount, resource), attemptsOf(timing));
        });
        const expiration = expirationOf(Date.now(), remainingOf(leases), ttl, timing);
        const attempts = attemptsOf(timing, leases);
        const lock = new Lock(this, resource, tokensOf(leases), expiration, attempts, timing.retryCount - attempts);
        lock.fence = leases[0]?.fence;
        takers.set(lock, client);
        handleOf(leases)?.abandon();
        return lock;
    }

    #failure(error: unknown, message: string, attempts?: number): unknown {
        const cause = asClientError(this.#givenClient, error);
        if (!isFailure(cause)) {
            return cause;
        }
        if (!(cause instanceof AcquireTimeoutError)) {
            this.emit("clientError", cause);
        }
        return new LockError(message, attempts, { cause });
    }

    /** Returns a disposer for Bluebird's `using`. An error of the release goes to `errorHandler`. */
    disposer(resource: Resource, ttl: number, errorHandler: Callback<void> = () => undefined): Untyped {
        if (promises === Promise) {
            throw new UnsupportedError("disposer() needs the package bluebird; install it, or use lock() and unlock()");
        }
        const lock = this.lock(resource, ttl) as Promise<Lock> & { disposer(end: (lock: Lock) => unknown): unknown };
        return lock.disposer((held) => held.unlock().catch(errorHandler));
    }

    /** Releases a lock. It fails if the lock had expired or was released before. */
    unlock(lock: Lock, callback?: Callback<void>): Promise<void> {
        lock.expiration = 0;
        return withCallback(this.#unlock(lock), callback);
    }

    async #unlock(lock: Lock): Promise<void> {
        const { resource, value } = lock;
        const [names, message] = [namesOf(resource), `Unable to fully release the lock on resource "${resource}".`];
        const request = actByTokens(
            this.#clientOf(lock),
            names,
            value,
            TokenAction.RELEASE,
            outageOf(this.#givenClient),
        );
        if ((await this.#send(request, message)).count < names.length) {
            throw new LockError(message, 1);
        }
    }

    /** Keeps a lock for `ttl` from now on. The result is the same lock. A shorter time lowers `expiration` even if the call fails. */
    extend(lock: Lock, ttl: number, callback?: Callback<Lock>): Promise<Lock> {
        return withCallback(this.#extend(lock, ttl), callback);
    }

    async #extend(lock: Lock, ttl: number): Promise<Lock> {
        const expired = `Cannot extend lock on resource "${lock.resource}" because the lock has already expired.`;
        if (lock.expiration < Date.now()) {
            throw new LockError(expired, 0);
        }
        const message = `${exceededText(this.retryCount, lock.resource)} ${expired}`;
        const [outage, closed] = [outageOf(this.#givenClient), closeSignalOf(this.#givenClient)];
        const extension = {
            client: this.#clientOf(lock),
            duration: ttl,
            timing: this,
            outage,
            closed,
        };
        const expiration = await this.#send(extendAll(lock, namesOf(lock.resource), extension), message);
        if (expiration === false) {
            throw new LockError(message, 1);
        }
        lock.expiration = expiration;
        return lock;
    }

    #clientOf(lock: Lock): Client {
        return holdingClient(this.#givenClient, takers.get(lock));
    }

    /** Awaits a request, and turns a failure of the server into redlock's error. */
    #send<T>(request: Promise<T>, message: string): Promise<T> {
        return request.catch((error) => {
            throw this.#failure(error, message, 1);
        });
    }

    /** An alias of {@link lock}. */
    acquire(resource: Resource, ttl: number, callback?: Callback<Lock>): Promise<Lock> {
        return this.lock(resource, ttl, callback);
    }

    /** An alias of {@link lockWithOptions}. */
    acquireWithOptions(resource: Resource, ttl: number, options: Options, callback?: Callback<Lock>): Promise<Lock> {
        return this.lockWithOptions(resource, ttl, options, callback);
    }

    /** An alias of {@link unlock}. */
    release(lock: Lock, callback?: Callback<void>): Promise<void> {
        return this.unlock(lock, callback);
    }
}

type Types = { Lock: Lock; LockError: LockError; Options: Options; Client: CompatibleRedisClient };

declare namespace Redlock {
    /** A held lock, with `unlock` and `extend`. */
    export type Lock = Types["Lock"];
    /** The error of a failed call. */
    export type LockError = Types["LockError"];
    /** How to wait for a lock, and how long to trust it. */
    export type Options = Types["Options"];
    /** Receives a call's error or its result. */
    export type Callback<T> = (error: Untyped, value?: T) => void;
    /** A client that the constructor takes. */
    export type CompatibleRedisClient = Types["Client"];
    /** An argument of a Lua script. */
    export type EvalArg = string | number;
    /** Changes the script that acquires. The drop-in refuses it. */
    export type LockScriptFunction = ScriptFunction;
    /** Changes the script that releases. The drop-in refuses it. */
    export type UnlockScriptFunction = ScriptFunction;
    /** Changes the script that extends. The drop-in refuses it. */
    export type ExtendScriptFunction = ScriptFunction;
}

export = Redlock;
