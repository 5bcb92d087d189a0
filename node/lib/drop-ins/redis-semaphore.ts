/**
 * A drop-in for the package `redis-semaphore`. All times are in ms.
 *
 * It uses the same keys. Old and new mutexes exclude each other. A semaphore's key has another type than before, so one kind gets a
 * `WRONGTYPE` error while the other kind holds it.
 */

import { randomUUID } from "node:crypto";
import { type Client, type DropInOptions, TokenAction } from "../client.js";
import { AcquireTimeoutError, ClosedError, InvalidArgumentError, LockLostError } from "../error.js";
import type { Lease } from "../lease.js";
import type { Lock } from "../lock.js";
import { type AnyClient, lockingClient, onlyClient, outageOf, refuseOverrides } from "./clients.js";
import {
    byTokens,
    canRenew,
    checkExpiry,
    ENDLESS,
    expiring,
    LONGEST_DELAY,
    OWN_TOKEN,
    releaseAll,
    releaseRenewed,
    remainingOf,
    renewed,
    storesTokens,
    tokensOf,
    type Untyped,
} from "./common.js";

/** A client of ioredis, iovalkey or node-redis, or one of fencelock. redis-semaphore's own type names only some methods. */
export type RedisClient = AnyClient | { evalsha(...given: never[]): unknown };

/** How long to wait for a lock, and how long it lasts. */
export interface TimeoutOptions {
    /** How long a crashed holder blocks others. Default 10,000. */
    lockTimeout?: number | undefined;
    /** The longest wait in the queue. Default 10,000. */
    acquireTimeout?: number | undefined;
    /** It shortens the wait to the pauses between so many attempts; 1 makes one attempt. Default: no limit. */
    acquireAttemptsLimit?: number | undefined;
    /** The length of such a pause. Default 10. */
    retryInterval?: number | undefined;
    /** With 0, the lock expires after `lockTimeout`. Otherwise it is renewed at each third of that time. */
    refreshInterval?: number | undefined;
}

/** A function that is called when a renewed lock is lost. */
export type LockLostCallback = (this: Mutex, error: LostLockError) => void;

/** All options of a lock. */
export interface LockOptions extends TimeoutOptions {
    /**
     * The value of a mutex's key on Redis. Elsewhere it is only the holder's label, of 128 bytes at most. With `acquiredExternally`,
     * the first holder's `identifier`.
     */
    identifier?: string | undefined;
    /** The end of a random `identifier`. */
    identifierSuffix?: string | undefined;
    /** Whether `acquire` takes over the lock that is held with `identifier`. */
    acquiredExternally?: true | undefined;
    /** The same as `identifier` with `acquiredExternally`. */
    externallyAcquiredIdentifier?: string | undefined;
    /** By default, the error of a loss becomes an unhandled rejection, unless the program has closed the client. */
    onLockLost?: LockLostCallback | undefined;
}

/** The defaults. A change applies to the locks that are made later. */
export const defaultTimeoutOptions = {
    lockTimeout: 10_000,
    acquireTimeout: 10_000,
    acquireAttemptsLimit: Number.POSITIVE_INFINITY,
    retryInterval: 10,
};

/** Other holders still had the lock at the end of the wait. */
export class TimeoutError extends Error {}

/** The lock was lost before its release. `cause` says why. */
export class LostLockError extends Error {}

/** What an object holds: leases, or only the owner tokens of abandoned ones. */
interface Holding {
    readonly client: Client;
    readonly tokens: string;
    leases: Lease[];
    /** The end of abandoned leases, by `performance.now()`. */
    until: number;
    /** It renews abandoned leases. */
    timer?: NodeJS.Timeout;
}

/** The longest label, in bytes. */
const LONGEST_LABEL = 128;
/** The longest TTL in ms of the lock under which a `MultiSemaphore` collects its permits. */
const LONGEST_TURN = 10_000;

/** A lock is renewed until its release, also if the program drops its object. */
const renewing = new Set<Holding>();

function demand(condition: unknown, message: string): asserts condition {
    if (!condition) {
        throw new InvalidArgumentError(message);
    }
}

function demandArgument(value: unknown, name: string, type: "string" | "number"): void {
    demand(value, `"${name}" is required`);
    demand(typeof value === type, `"${name}" must be a ${type}`);
}

/** Returns the owner tokens of the lock that is to be taken over, if there is one. */
function externalTokens({
    identifier,
    acquiredExternally,
    externallyAcquiredIdentifier,
}: LockOptions): string | undefined {
    const isText = identifier === undefined || (identifier && typeof identifier === "string");
    demand(isText, "identifier must be not empty random string");
    demand(identifier || !acquiredExternally, "acquiredExternally needs the identifier of the first holder");
    demand(
        !(externallyAcquiredIdentifier && identifier),
        "give identifier with acquiredExternally, or externallyAcquiredIdentifier",
    );
    return (acquiredExternally ? identifier : externallyAcquiredIdentifier) || undefined;
}

/** Refuses a lock that replaces a step of redis-semaphore, as that would have no effect. */
function refuseOwnSteps(lock: object): void {
    const own = ["_acquire", "_refresh", "_release"].find((name) => name in lock);
    demand(own === undefined, `fencelock never calls ${own}(); override tryAcquire() or release() instead`);
}

/** A lock for one holder, with the key `mutex:` and its name. */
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
    /** The owner tokens of a lock that the next acquire takes over. */
    #external: string | undefined;
    /** The identifier that the program has given or read before an acquire, so that the key must have it. */
    #chosen: string | undefined;
    /** The owner tokens of the latest acquire. */
    #tokens: string | undefined;
    #fence: number | undefined;
    /** A semaphore that is acquired again has several. */
    readonly #held = new Set<Holding>();

    /** @throws {InvalidArgumentError} An argument can't be used, or the client's settings can't be read. */
    constructor(client: RedisClient, key: string, options: LockOptions = {}) {
        this.#external = externalTokens(options);
        demand(client, '"client" is required');
        demandArgument(key, "key", "string");
        this._key = `mutex:${key}`;
        this._client = onlyClient([client]);
        refuseOverrides(client, "set", "zrem");
        refuseOwnSteps(this);
        const defaults = defaultTimeoutOptions;
        const attempts = options.acquireAttemptsLimit ?? defaults.acquireAttemptsLimit;
        const pauses = (attempts - 1) * Math.max(options.retryInterval ?? defaults.retryInterval, 1);
        this.#timeout = Math.max(Math.min(options.acquireTimeout ?? defaults.acquireTimeout, pauses, ENDLESS), 0);
        this.#ttl = options.lockTimeout ?? defaults.lockTimeout;
        this.#renews = (options.refreshInterval ?? 1) > 0;
        // A token of fencelock belongs to one acquire, and can't be chosen for the next one.
        if (this.#external?.startsWith(OWN_TOKEN)) {
            this.#tokens = this.#external;
        } else {
            const { identifier, identifierSuffix: suffix } = options;
            this.#chosen = identifier ?? this.#external ?? (suffix ? `${randomUUID()}-${suffix}` : undefined);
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
        this.#chosen ??= randomUUID();
        return this.#chosen;
    }

    protected set _identifier(identifier: string) {
        [this.#chosen, this.#tokens] = [identifier, undefined];
    }

    /** Whether the lock is held at this moment. */
    get isAcquired(): boolean {
        return [...this.#held].some(({ leases, until }) =>
            leases.length > 0 ? leases.every((lease) => lease.isHeld()) : performance.now() < until,
        );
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
            throw new TimeoutError(`Acquire ${this._kind} ${this._key} timeout`);
        }
    }

    /**
     * Waits as {@link acquire} does, and returns whether the lock is held.
     *
     * @throws The signal's reason, and the other errors of fencelock's `Lock.acquire`, such as `UnavailableError`.
     */
    async tryAcquire(abortSignal?: AbortSignal): Promise<boolean> {
        // The constructor runs before a subclass sets its fields.
        refuseOwnSteps(this);
        const client = lockingClient(this._client);
        if (this.#external !== undefined) {
            return this.#takeOver(client, this.#external);
        }
        const token = this._limit === undefined && storesTokens(client) ? this.#chosen : undefined;
        const renews = this.#renews && (this._limit !== undefined || canRenew(client, this.#ttl, token));
        const label = this.#options.identifier ?? this.#options.identifierSuffix;
        const options = {
            ...(renews ? renewed(this.#ttl) : expiring(client, this.#ttl, token)),
            label: token !== undefined && Buffer.byteLength(label ?? "") > LONGEST_LABEL ? undefined : label,
            slots: this._limit,
            outage: outageOf(this._client),
        };
        try {
            this.#keep(client, await this.acquireLeases(client, options, this.#timeout, abortSignal), renews);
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

    /** @param renews Whether the engine renews the leases. */
    #keep(client: Client, leases: Lease[], renews: boolean): void {
        const holding = { client, leases, tokens: tokensOf(leases), until: 0 };
        this.#fence = leases.at(-1)?.fence;
        this.#tokens =
            this.#options.identifier === this.#chosen && this.#chosen !== undefined ? undefined : holding.tokens;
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
            this.#stop(holding);
            this.#refreshByTimer(holding);
            return;
        }
        renewing.add(holding);
        for (const lease of leases) {
            lease.onLost((cause) => this.#lose(holding, cause));
        }
    }

    async #takeOver(client: Client, tokens: string): Promise<boolean> {
        const holding: Holding = { client, tokens, leases: [], until: 0 };
        if (!(await this.#refresh(holding, outageOf(this._client)))) {
            return false;
        }
        this.#external = undefined;
        this.#held.add(holding);
        this.#refreshByTimer(holding);
        return true;
    }

    /** The engine renews only its own leases, so a timer refreshes a lock that only its token names. */
    #refreshByTimer(holding: Holding): void {
        const refresh = async () => {
            let cause: unknown;
            await this.#refresh(holding, Math.max(holding.until - performance.now(), 0)).catch((error) => {
                cause = error;
            });
            if (performance.now() >= holding.until) {
                this.#lose(holding, cause);
            }
        };
        if (this.#renews) {
            const interval = Math.min(this.#options.refreshInterval ?? this.#ttl, this.#ttl / 3, LONGEST_DELAY);
            holding.timer = setInterval(refresh, interval).unref();
        }
    }

    /** Gives the lock its `lockTimeout` again. Returns whether it was held. */
    async #refresh(holding: Holding, outage: number): Promise<boolean> {
        checkExpiry(this.#ttl);
        const { client, tokens } = holding;
        const action = this._limit === undefined && storesTokens(client) ? TokenAction.SET : TokenAction.AT_LEAST;
        const start = performance.now();
        const held = await byTokens(client, this.#names(), tokens, action, outage, this.#ttl);
        const isHeld = held.length === this._permits;
        holding.until = isHeld ? Math.max(start + Math.min(...held), holding.until) : 0;
        return isHeld;
    }

    #names(): string[] {
        return new Array(this._permits).fill(this._key);
    }

    #lose(holding: Holding, cause?: unknown): void {
        if (!this.#forget(holding)) {
            return;
        }
        // The other permits are of no use any more.
        releaseAll(holding.leases).catch(() => undefined);
        const error = new LostLockError(`Lost ${this._kind} for key ${this._key}`, { cause });
        const { onLockLost } = this.#options;
        if (onLockLost) {
            Promise.resolve().then(() => onLockLost.call(this, error));
        } else if (!(cause instanceof ClosedError || (cause instanceof LockLostError && cause.reason === "closed"))) {
            Promise.reject(error);
        }
    }

    /** Returns whether the object still had it. */
    #forget(holding: Holding): boolean {
        clearInterval(holding.timer);
        renewing.delete(holding);
        return this.#held.delete(holding);
    }

    /** Stops the renewal. The lock then expires, unless it is released before. */
    stopRefresh(): void {
        for (const holding of this.#held) {
            this.#stop(holding);
        }
    }

    #stop(holding: Holding): void {
        clearInterval(holding.timer);
        renewing.delete(holding);
        const leases = holding.leases.splice(0);
        if (leases.length > 0) {
            holding.until = performance.now() + remainingOf(leases);
        }
        for (const lease of leases) {
            lease.abandon();
        }
    }

    /**
     * Releases the lock. It does nothing if the lock is not held.
     *
     * @throws {UnavailableError} The server did not confirm the release.
     */
    async release(): Promise<void> {
        const outage = outageOf(this._client);
        const byToken = (client: Client, tokens: string) =>
            byTokens(client, this.#names(), tokens, TokenAction.RELEASE, outage);
        const releases: Promise<unknown>[] = [...this.#held].map((holding) => {
            this.#forget(holding);
            const { client, leases, tokens } = holding;
            if (leases.length > 0) {
                return releaseRenewed(client, leases, outage);
            }
            return byToken(client, tokens).catch((error) => {
                // Nothing repeats this release in the background, so the next call has to.
                this.#held.add({ ...holding, until: 0 });
                throw error;
            });
        });
        if (this.#external !== undefined) {
            releases.push(byToken(lockingClient(this._client), this.#external));
            this.#external = undefined;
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
        demandArgument(limit, "limit", "number");
        demand(
            externalTokens(options ?? {})?.startsWith(OWN_TOKEN) !== false,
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
        demandArgument(permits, "permits", "number");
        demand(Number.isInteger(permits) && permits > 0, '"permits" must be a whole number from 1 on');
        this._kind = "multi-semaphore";
        this._permits = permits;
    }

    /** Two callers with a part of their slots could wait for each other. So a second lock lets one caller at a time collect. @internal */
    protected override async acquireLeases(
        client: Client,
        options: DropInOptions,
        timeout: number,
        signal?: AbortSignal,
    ): Promise<Lease[]> {
        if (this._permits === 1) {
            return super.acquireLeases(client, options, timeout, signal);
        }
        const { ttl, expiry, outage } = options;
        const slot = client.dropInLock(this._key, options);
        const turn = client.dropInLock(`${this._key}:permits`, {
            ...renewed(Math.min(ttl ?? expiry ?? 0, LONGEST_TURN)),
            outage,
        });
        const end = performance.now() + timeout;
        const acquire = (lock: Lock) => lock.acquire({ timeout: Math.max(end - performance.now(), 0), signal });
        do {
            const [leases, ownTurn]: [Lease[], Lease] = [[], await acquire(turn)];
            try {
                while (leases.length < this._permits) {
                    leases.push(await acquire(slot));
                }
            } catch (error) {
                await releaseAll([...leases, ownTurn]).catch(() => undefined);
                throw error;
            }
            // Slots with a fixed expiry have aged during the wait for the last one.
            const aged = expiry === undefined ? [] : leases.slice(0, -1);
            await Promise.allSettled([ownTurn.release(), ...aged.map((lease) => lease.renew())]);
            if (leases.every((lease) => lease.isHeld())) {
                return leases;
            }
            await releaseAll(leases).catch(() => undefined);
        } while (performance.now() < end);
        throw new AcquireTimeoutError("a slot has expired during the wait", { lock: this._key });
    }
}

function onlyOf(clients: RedisClient[]): RedisClient {
    demand(Array.isArray(clients), '"clients" array is required');
    return onlyClient(clients);
}

/** A {@link Mutex} for a list of one client. More clients are refused. */
export class RedlockMutex extends Mutex {
    constructor(clients: RedisClient[], key: string, options?: LockOptions) {
        super(onlyOf(clients), key, options);
        this._kind = "redlock-mutex";
    }
}

/** A {@link Semaphore} for a list of one client. More clients are refused. */
export class RedlockSemaphore extends Semaphore {
    constructor(clients: RedisClient[], key: string, limit: number, options?: LockOptions) {
        super(onlyOf(clients), key, limit, options);
        this._kind = "redlock-semaphore";
    }
}

/** A {@link MultiSemaphore} for a list of one client. More clients are refused. */
export class RedlockMultiSemaphore extends MultiSemaphore {
    constructor(clients: RedisClient[], key: string, limit: number, permits: number, options?: LockOptions) {
        super(onlyOf(clients), key, limit, permits, options);
        this._kind = "redlock-multi-semaphore";
    }
}
