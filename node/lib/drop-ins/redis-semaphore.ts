/**
 * A drop-in for the package `redis-semaphore`. All times are in ms.
 *
 * It uses the same keys, so old and new mutexes exclude each other. A semaphore's key has a different Redis type, so an old or a new
 * semaphore gets a `WRONGTYPE` error while the other kind holds the key.
 *
 * The module `fencelock/redlock` lists the differences that all drop-ins have.
 *
 * @module fencelock/redis-semaphore
 */

import { randomUUID } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import { type Client, type DropInOptions, TokenAction } from "../api/client.js";
import type { Lease } from "../api/lease.js";
import { LeaseSet } from "../api/leases.js";
import {
    AcquireTimeoutError,
    asForeignError,
    ClosedError,
    InvalidArgumentError,
    isOfFullServer,
    LockLostError,
} from "../base/error.js";
import { clearInterval, performance, setInterval } from "../base/globals.js";
import { withoutPassword } from "../base/text.js";
import { type AnyClient, asClientError, holdingClient, lockingClient, onlyClient, outageOf } from "./clients.js";
import { untilClosed } from "./closing.js";
import {
    actByTokens,
    canRenew,
    checkExpiry,
    expiringOptions,
    handleOf,
    MAX_TIMER_MS,
    releaseAll,
    remainingOf,
    renewedOptions,
    storesTokens,
    TOKEN_PREFIX,
    tokensOf,
    UNLIMITED_WAIT_MS,
    type Untyped,
} from "./common.js";
import { acquireInPlace, checkPlace } from "./places.js";
import { REDIS_SEMAPHORE } from "./wrappers.js";

/** A client of ioredis, iovalkey or node-redis, or one of fencelock. redis-semaphore's own type names only some methods. */
export type RedisClient =
    | AnyClient
    | {
          /** Runs a Lua script by its hash. */
          evalsha(...given: never[]): unknown;
      };

/** How long to wait for a lock, and how long it lasts. */
export interface TimeoutOptions {
    /** How long a crashed holder blocks others. Default 10,000. */
    lockTimeout?: number | undefined;
    /** The longest wait in the queue. Default 10,000. */
    acquireTimeout?: number | undefined;
    /** Limits the wait to the total of the pauses between this many attempts; 1 makes one attempt. Default: no limit. */
    acquireAttemptsLimit?: number | undefined;
    /**
     * The ms that each attempt of `acquireAttemptsLimit` stands for. A waiter also polls at this interval, to notice a release
     * by redis-semaphore itself, which notifies nobody. Default 10.
     */
    retryInterval?: number | undefined;
    /** With 0, the lock expires after `lockTimeout`. Otherwise it is renewed at each third of that time. */
    refreshInterval?: number | undefined;
}

/** A function that is called when a renewed lock is lost. */
export type LockLostCallback = (this: Mutex, error: LostLockError) => void;

/** All options of a lock. */
export interface LockOptions extends TimeoutOptions {
    /**
     * The value of a mutex's key on Redis. For other locks it is only the holder's label, of 128 bytes at most. With
     * `acquiredExternally`, pass the first holder's `identifier`.
     */
    identifier?: string | undefined;
    /** The suffix of a random `identifier`. */
    identifierSuffix?: string | undefined;
    /** Whether `acquire` takes over the lock that is held with `identifier`. */
    acquiredExternally?: true | undefined;
    /** The same as `identifier` with `acquiredExternally`. */
    externallyAcquiredIdentifier?: string | undefined;
    /** Called when the lock is lost. By default, a loss becomes an unhandled rejection, unless the program has closed the client. */
    onLockLost?: LockLostCallback | undefined;
}

/** The default options. A change applies to locks that are created later. */
export const defaultTimeoutOptions = {
    /** How long a crashed holder blocks others. */
    lockTimeout: 10_000,
    /** The longest wait in the queue. */
    acquireTimeout: 10_000,
    /** Limits the wait to the time that this many attempts would take. */
    acquireAttemptsLimit: Number.POSITIVE_INFINITY,
    /** The time that each attempt adds to that limit. */
    retryInterval: 10,
};

/** Other holders still had the lock at the end of the wait. */
export class TimeoutError extends Error {}

/** The lock was lost before its release. `cause` says why. */
export class LostLockError extends Error {}

/** The result of one acquire: its leases, or only their owner tokens once they are abandoned. */
interface Holding {
    /** The client that has acquired the lock; `undefined` if it was acquired elsewhere, as with `acquiredExternally`. */
    client: Client | undefined;
    readonly tokens: string;
    leases: Lease[];
    /** When the abandoned leases expire, by `performance.now()`. */
    until: number;
    /** The timer that renews abandoned leases. */
    timer?: NodeJS.Timeout;
}

/** The longest label, in bytes. */
const MAX_LABEL_BYTES = 128;
/**
 * The longest TTL in ms of the lock under which a `MultiSemaphore` collects its permits. It exceeds the 10 s for which a lock is
 * reserved for a waiter that has yet to claim it.
 */
const MAX_COLLECTOR_TTL = 20_000;

/** Keeps leases from being garbage-collected, so that a lock is renewed until its release even if the program drops its object. */
const renewing = new Set<Holding>();

function checkThat(condition: unknown, message: string): asserts condition {
    if (!condition) {
        throw new InvalidArgumentError(message);
    }
}

function checkArgument(value: unknown, name: string, type: "string" | "number"): void {
    checkThat(value, `"${name}" is required`);
    checkThat(typeof value === type, `"${name}" must be a ${type}`);
}

/** Returns the owner tokens of the lock that is to be taken over, if there is one. */
function externalTokens({
    identifier,
    acquiredExternally,
    externallyAcquiredIdentifier,
}: LockOptions): string | undefined {
    const isText = identifier === undefined || (identifier && typeof identifier === "string");
    checkThat(isText, "identifier must be not empty random string");
    checkThat(
        identifier || !acquiredExternally,
        "acquiredExternally=true meanless without custom identifier; acquiredExternally needs the identifier of the first holder",
    );
    checkThat(
        !(externallyAcquiredIdentifier && identifier),
        "Invalid usage. Use custom identifier and acquiredExternally: true; give identifier with acquiredExternally, or externallyAcquiredIdentifier",
    );
    return (acquiredExternally ? identifier : externallyAcquiredIdentifier) || undefined;
}

/** Refuses a subclass that overrides an internal method of redis-semaphore, as the override would have no effect. */
function refuseInternalOverrides(lock: object): void {
    const own = ["_acquire", "_refresh", "_release"].find((name) => name in lock);
    checkThat(own === undefined, `fencelock never calls ${own}(); override tryAcquire() or release() instead`);
}

/**
 * A lock for one holder, with the key `mutex:` and its name.
 *
 * This class and its subclasses differ from redis-semaphore's in these ways:
 *
 * - If fencelock renews a lock in the background, it may also release the lock when the process exits. `stopRefresh()` logs a
 *   warning and stops the renewal, so the lock expires.
 * - On Redis, a `Mutex` relies on a JavaScript timer for renewal if it keeps the same identifier for every acquire (see below),
 *   or if its `lockTimeout` is above 1 h. Any lock with `acquiredExternally` also relies on this timer. Unlike background
 *   renewal, that timer can't run while the event loop is blocked.
 * - In a long outage, calls throw `UnavailableError`, and `onLockLost` is called when the lease ends.
 * - By default, the `identifier` property gets a new value with each acquire. To keep the same identifier for every acquire, set
 *   the `identifier` or `identifierSuffix` option. If you read `lock.identifier` before the first acquire, the lock generates an
 *   identifier and keeps it.
 * - The `identifier` option proves ownership only for a mutex on Redis. For a semaphore, or on another store, the option is only
 *   the holder's label. In those cases, you can still pass a held lock from one object to another. Create the object `first`
 *   without the `identifier` option, and call `first.acquire()`. Then create the receiving object with
 *   `{ identifier: first.identifier, acquiredExternally: true }`.
 * - The drop-in refuses a subclass that defines an `_acquire`, `_refresh` or `_release` method.
 * - A `MultiSemaphore` reserves some permits while it waits for the rest. If its process crashes, these permits stay reserved for
 *   up to 10 s.
 */
export class Mutex implements AsyncDisposable {
    // These have the names of redis-semaphore's fields, as subclasses change them.
    protected _kind = "mutex";
    protected _key: string;
    protected _client: Untyped;
    protected _limit: number | undefined;
    protected _permits = 1;

    readonly #options: LockOptions;
    readonly #ttl: number;
    readonly #timeout: number;
    readonly #renews: boolean;
    readonly #retryInterval: number;
    /** The owner tokens of a lock that the next acquire takes over. */
    #externalTokens: string | undefined;
    /** The identifier that the program has set or read before an acquire, which the key must therefore store. */
    #chosenIdentifier: string | undefined;
    /** The owner tokens of the latest acquire. */
    #tokens: string | undefined;
    #fence: number | undefined;
    /** What this object holds. A semaphore that is acquired repeatedly has several entries. */
    readonly #held = new Set<Holding>();

    /** @throws {InvalidArgumentError} An argument can't be used, or the client's settings can't be read. */
    constructor(client: RedisClient, key: string, options: LockOptions = {}) {
        this.#externalTokens = externalTokens(options);
        checkThat(client, '"client" is required');
        checkArgument(key, "key", "string");
        this._key = `mutex:${key}`;
        this._client = onlyClient([client]);
        refuseInternalOverrides(this);
        const defaults = defaultTimeoutOptions;
        const attempts = options.acquireAttemptsLimit ?? defaults.acquireAttemptsLimit;
        const interval = Math.max(options.retryInterval ?? defaults.retryInterval, 1);
        const pauses = (attempts - 1) * interval;
        this.#retryInterval = interval || 1;
        this.#timeout = Math.max(
            Math.min(options.acquireTimeout ?? defaults.acquireTimeout, pauses, UNLIMITED_WAIT_MS),
            0,
        );
        this.#ttl = options.lockTimeout ?? defaults.lockTimeout;
        this.#renews = (options.refreshInterval ?? 1) > 0;
        // A token of fencelock belongs to one acquire, and can't be chosen for the next one.
        if (this.#externalTokens?.startsWith(TOKEN_PREFIX)) {
            this.#tokens = this.#externalTokens;
        } else {
            const { identifier, identifierSuffix: suffix } = options;
            this.#chosenIdentifier =
                identifier ?? this.#externalTokens ?? (suffix ? `${randomUUID()}-${suffix}` : undefined);
        }
        this.#options = options;
    }

    /** The value by which another object takes the lock over. Unless it is given or read before, each acquire has a new one. */
    get identifier(): string {
        return this._identifier;
    }

    protected get _identifier(): string {
        if (this.#tokens !== undefined) {
            return this.#tokens;
        }
        this.#chosenIdentifier ??= randomUUID();
        return this.#chosenIdentifier;
    }

    protected set _identifier(identifier: string) {
        [this.#chosenIdentifier, this.#tokens] = [identifier, undefined];
    }

    /** Whether the lock is held at this moment. */
    get isAcquired(): boolean {
        return [...this.#held].some(({ leases, until }) => handleOf(leases)?.isHeld() ?? performance.now() < until);
    }

    /** The fencing token of the latest acquire; `undefined` before it, and for a lock that was taken over. */
    get fence(): number | undefined {
        return this.#fence;
    }

    /**
     * Acquires the lock, and waits in the queue if it is taken.
     *
     * @throws {TimeoutError} The lock was still taken at the end of the wait.
     * @throws The errors of {@link tryAcquire}.
     */
    async acquire(abortSignal?: AbortSignal): Promise<void> {
        if (!(await this.tryAcquire(abortSignal))) {
            throw new TimeoutError(this.#timeoutText());
        }
    }

    #timeoutText(): string {
        return `Acquire ${this._kind} ${withoutPassword(this._key)} timeout`;
    }

    /**
     * Waits as {@link acquire} does, and returns whether the lock is held.
     *
     * @throws The signal's reason, and the other errors of fencelock's `Lock.acquire`, such as `UnavailableError`.
     * @throws {ClosedError} The Redis client is closed.
     */
    async tryAcquire(abortSignal?: AbortSignal): Promise<boolean> {
        // The constructor runs before a subclass sets its fields.
        refuseInternalOverrides(this);
        const client = lockingClient(this._client);
        try {
            return await untilClosed(this._client, abortSignal, (signal) => this.#tryAcquire(client, signal));
        } catch (error) {
            // The original's classes for several servers count an error as a refusal.
            throw isOfFullServer(error) && this._kind.startsWith("redlock-")
                ? asForeignError(error, TimeoutError, `${this.#timeoutText()}:`)
                : asClientError(this._client, error);
        }
    }

    async #tryAcquire(client: Client, abortSignal?: AbortSignal): Promise<boolean> {
        const wanted = { given: this._client, client, caller: REDIS_SEMAPHORE, name: this._key, signal: abortSignal };
        if (this.#externalTokens !== undefined) {
            const tokens = this.#externalTokens;
            const check = checkPlace(wanted);
            if (check !== undefined) {
                await check;
            }
            abortSignal?.throwIfAborted();
            return this.#takeOver(tokens);
        }
        if (this._permits > (this._limit ?? 1)) {
            // This can never succeed. redis-semaphore retries until the timeout, but a wait in the queue would block all others.
            const time = Math.min(this.#timeout, MAX_TIMER_MS);
            await pause(time, undefined, { signal: abortSignal }).catch(() => abortSignal?.throwIfAborted());
            return false;
        }
        const token = this._limit === undefined && storesTokens(client) ? this.#chosenIdentifier : undefined;
        const renews = this.#renews && (this._limit !== undefined || canRenew(client, this.#ttl, token));
        const label = this.#options.identifier ?? this.#options.identifierSuffix;
        const outage = outageOf(this._client);
        const options = renews ? renewedOptions(this.#ttl, outage) : expiringOptions(client, this.#ttl, outage, token);
        options.label = token !== undefined && Buffer.byteLength(label ?? "") > MAX_LABEL_BYTES ? undefined : label;
        options.slots = this._limit;
        options.pollInterval = this.#retryInterval;
        try {
            const leases = await acquireInPlace(wanted, () =>
                this.acquireLeases(client, options, this.#timeout, abortSignal),
            );
            this.#addHolding(client, leases, renews);
            return true;
        } catch (error) {
            if (error instanceof AcquireTimeoutError) {
                return false;
            }
            throw error;
        }
    }

    /** Acquires one lease for each permit. @internal */
    protected async acquireLeases(
        client: Client,
        options: DropInOptions,
        timeout: number,
        signal?: AbortSignal,
    ): Promise<Lease[]> {
        return [await client.dropInLock(this._key, options).acquire({ timeout, signal })];
    }

    /** Records an acquire's leases. Unless the engine `renews` them, they are abandoned, and a timer refreshes them if needed. */
    #addHolding(client: Client, leases: Lease[], renews: boolean): void {
        const holding = { client, leases, tokens: tokensOf(leases), until: 0 };
        this.#fence = leases.at(-1)?.fence;
        this.#tokens =
            this.#options.identifier === this.#chosenIdentifier && this.#chosenIdentifier !== undefined
                ? undefined
                : holding.tokens;
        for (const earlier of this.#held) {
            if (
                earlier.leases.length === 0 &&
                (earlier.until < performance.now() || earlier.tokens === holding.tokens)
            ) {
                this.#forget(earlier);
            }
        }
        this.#held.add(holding);
        if (!renews) {
            this.#stopRenewing(holding);
            this.#refreshByTimer(holding);
            return;
        }
        renewing.add(holding);
        handleOf(leases)?.onLost((cause) => this.#handleLoss(holding, cause));
    }

    async #takeOver(tokens: string): Promise<boolean> {
        const holding: Holding = { client: undefined, tokens, leases: [], until: 0 };
        if (!(await this.#refresh(holding, outageOf(this._client)))) {
            return false;
        }
        this.#externalTokens = undefined;
        this.#held.add(holding);
        this.#refreshByTimer(holding);
        return true;
    }

    /** Refreshes an abandoned or taken-over lock by its token on a timer, as the engine renews only the leases that it holds. */
    #refreshByTimer(holding: Holding): void {
        const refresh = async () => {
            let cause: unknown;
            await this.#refresh(holding, Math.max(holding.until - performance.now(), 0)).catch((error) => {
                cause = error;
            });
            if (performance.now() >= holding.until) {
                this.#handleLoss(holding, cause);
            }
        };
        if (this.#renews) {
            const interval = Math.min(this.#options.refreshInterval ?? this.#ttl, this.#ttl / 3, MAX_TIMER_MS);
            holding.timer = setInterval(refresh, interval).unref();
        }
    }

    /** Resets the lock's expiry to `lockTimeout`. Returns whether the lock was held. */
    async #refresh(holding: Holding, outage: number): Promise<boolean> {
        checkExpiry(this.#ttl);
        const start = performance.now();
        const client = holdingClient(this._client, holding.client);
        holding.client = client;
        const action = this._limit === undefined && storesTokens(client) ? TokenAction.SET : TokenAction.AT_LEAST;
        const { count, valid } = await actByTokens(client, this.#names(), holding.tokens, action, outage, this.#ttl);
        const isHeld = count === this._permits;
        holding.until = isHeld ? Math.max(start + valid, holding.until) : 0;
        return isHeld;
    }

    #names(): string[] {
        return new Array(this._permits).fill(this._key);
    }

    #handleLoss(holding: Holding, cause?: unknown): void {
        if (!this.#forget(holding)) {
            return;
        }
        // The other permits are of no use any more.
        releaseAll(holding.leases).catch(() => undefined);
        const error = new LostLockError(`Lost ${this._kind} for key ${withoutPassword(this._key)}`, { cause });
        const { onLockLost } = this.#options;
        if (onLockLost) {
            Promise.resolve().then(() => onLockLost.call(this, error));
        } else if (!(cause instanceof ClosedError || (cause instanceof LockLostError && cause.reason === "closed"))) {
            Promise.reject(error);
        }
    }

    /** Removes a holding and stops its timer. Returns whether this object still had it. */
    #forget(holding: Holding): boolean {
        clearInterval(holding.timer);
        renewing.delete(holding);
        return this.#held.delete(holding);
    }

    /** Stops the renewal. The lock then expires, unless it is released before. */
    stopRefresh(): void {
        for (const holding of this.#held) {
            this.#stopRenewing(holding);
        }
    }

    #stopRenewing(holding: Holding): void {
        clearInterval(holding.timer);
        renewing.delete(holding);
        const { leases } = holding;
        holding.leases = [];
        if (leases.length > 0) {
            holding.until = performance.now() + remainingOf(leases);
        }
        handleOf(leases)?.abandon();
    }

    /**
     * Releases the lock. It does nothing if the lock is not held.
     *
     * @throws {UnavailableError} The server did not confirm the release.
     */
    async release(): Promise<void> {
        const outage = outageOf(this._client);
        const byToken = (taker: Client | undefined, tokens: string) =>
            actByTokens(holdingClient(this._client, taker), this.#names(), tokens, TokenAction.RELEASE, outage);
        const releases: Promise<unknown>[] = [...this.#held].map((holding) => {
            this.#forget(holding);
            const { client, leases, tokens } = holding;
            if (leases.length > 0) {
                return releaseAll(leases);
            }
            return byToken(client, tokens).catch((error) => {
                // The engine doesn't retry after every error, so the next `release()` tries again.
                this.#held.add({ ...holding, until: 0 });
                throw error;
            });
        });
        if (this.#externalTokens !== undefined) {
            releases.push(byToken(undefined, this.#externalTokens));
            this.#externalTokens = undefined;
        }
        await Promise.all(releases);
    }

    /** Releases the lock at the end of an `await using` scope. */
    [Symbol.asyncDispose](): Promise<void> {
        return this.release();
    }
}

/** A lock for up to `limit` holders, 1024 at most, with the key `semaphore:` and its name. */
export class Semaphore extends Mutex {
    constructor(client: RedisClient, key: string, limit: number, options?: LockOptions) {
        super(client, key, options);
        checkArgument(limit, "limit", "number");
        checkThat(
            externalTokens(options ?? {})?.startsWith(TOKEN_PREFIX) !== false,
            "a semaphore can only take over its own locks; acquire without the option identifier, and then pass on the property identifier",
        );
        this._kind = "semaphore";
        this._key = `semaphore:${key}`;
        this._limit = limit;
    }
}

/** A semaphore whose holder takes `permits` slots: all of them, or none. */
export class MultiSemaphore extends Semaphore {
    constructor(client: RedisClient, key: string, limit: number, permits: number, options?: LockOptions) {
        super(client, key, limit, options);
        checkArgument(permits, "permits", "number");
        checkThat(Number.isInteger(permits) && permits > 0, '"permits" must be a whole number from 1 on');
        this._kind = "multi-semaphore";
        this._permits = permits;
    }

    /** Collects the permits under a second lock, as two callers that each had some permits could wait for each other. @internal */
    protected override async acquireLeases(
        client: Client,
        options: DropInOptions,
        timeout: number,
        signal?: AbortSignal,
    ): Promise<Lease[]> {
        if (this._permits === 1) {
            return super.acquireLeases(client, options, timeout, signal);
        }
        const { ttl = 0, expiry, outage, pollInterval } = options;
        const time = expiry
            ? { expiry: Math.min(expiry, MAX_COLLECTOR_TTL) }
            : { ttl: Math.min(ttl, MAX_COLLECTOR_TTL) };
        const collectorLock = client.dropInLock(`${this._key}:permits`, {
            ...time,
            outage,
            pollInterval,
            confirmRelease: false,
        });
        const permits = new Array(this._permits).fill(client.dropInLock(this._key, options));
        const [collector, ...leases] = await client.lockAll([collectorLock, ...permits]).acquire({ timeout, signal });
        // This release is not awaited, as the permits could expire meanwhile.
        void collector?.end();
        return new LeaseSet(leases).toLeases();
    }
}

function onlyClientOf(clients: RedisClient[]): RedisClient {
    checkThat(Array.isArray(clients), '"clients" array is required');
    return onlyClient(clients);
}

/** A {@link Mutex} for a list of one client. More clients are refused. */
export class RedlockMutex extends Mutex {
    constructor(clients: RedisClient[], key: string, options?: LockOptions) {
        super(onlyClientOf(clients), key, options);
        this._kind = "redlock-mutex";
    }
}

/** A {@link Semaphore} for a list of one client. More clients are refused. */
export class RedlockSemaphore extends Semaphore {
    constructor(clients: RedisClient[], key: string, limit: number, options?: LockOptions) {
        super(onlyClientOf(clients), key, limit, options);
        this._kind = "redlock-semaphore";
    }
}

/** A {@link MultiSemaphore} for a list of one client. More clients are refused. */
export class RedlockMultiSemaphore extends MultiSemaphore {
    constructor(clients: RedisClient[], key: string, limit: number, permits: number, options?: LockOptions) {
        super(onlyClientOf(clients), key, limit, permits, options);
        this._kind = "redlock-multi-semaphore";
    }
}
