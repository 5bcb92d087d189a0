/**
 * A drop-in for the package `redis-semaphore`. All times are in ms.
 *
 * It uses the same keys. Old and new mutexes exclude each other. A semaphore's key has another type than before, so one kind gets a
 * `WRONGTYPE` error while the other kind holds it.
 */

import { randomUUID } from "node:crypto";
import type { Client } from "../client.js";
import { AcquireTimeoutError, InvalidArgumentError, LockLostError } from "../error.js";
import type { Lease } from "../lease.js";
import type { LockOptions as Terms } from "../options.js";
import { type AnyClient, lockingClient, onlyClient } from "./clients.js";
import { byTokens, ENDLESS, expiring, levelled, releaseAll, renewed, tokensOf } from "./common.js";
import { acquired, answered, patienceOf, released, type Waiting } from "./outages.js";
import { acquiredOne, remainingOf } from "./queued.js";

/** A client of ioredis, iovalkey or node-redis, or one of fencelock. */
export type RedisClient = AnyClient;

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
    /** With 0, the lock expires after `lockTimeout`, 24 h at most. Otherwise it is renewed at each third of that time. */
    refreshInterval?: number | undefined;
}

/** A function that is called when a renewed lock is lost. */
export type LockLostCallback = (this: Mutex, error: LostLockError) => void;

/** All options of a lock. */
export interface LockOptions extends TimeoutOptions {
    /** The holder's label, which `inspect` shows: at most 128 bytes. With `acquiredExternally`, the first holder's `identifier`. */
    identifier?: string | undefined;
    /** The holder's label, if there is no `identifier`. */
    identifierSuffix?: string | undefined;
    /** Whether `acquire` takes over a lock that was acquired with `refreshInterval: 0`, and without the option `identifier`. */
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
    /** It renews leases that were taken over. */
    timer?: NodeJS.Timeout;
}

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
    const tokens = acquiredExternally ? identifier : externallyAcquiredIdentifier;
    demand(
        !tokens || tokens.startsWith("fl1-"),
        "fencelock can only take over its own locks; acquire without the option identifier, and then pass on the property identifier",
    );
    return tokens || undefined;
}

/** A lock for one holder, with the key `mutex:` and its name. */
export class Mutex implements AsyncDisposable {
    /** @internal */
    protected kind = "mutex";
    /** @internal */
    protected key: string;
    /** @internal */
    protected slots: number | undefined;
    /** @internal */
    protected permits = 1;

    readonly #given: AnyClient;
    readonly #options: LockOptions;
    readonly #ttl: number;
    readonly #timeout: number;
    readonly #renews: boolean;
    /** The owner tokens of a lock that the next acquire takes over. */
    #external: string | undefined;
    #identifier: string | undefined;
    #fence: number | undefined;
    /** A semaphore that is acquired again has several. */
    readonly #held = new Set<Holding>();

    /** @throws {InvalidArgumentError} An argument can't be used, or the client's settings can't be read. */
    constructor(client: RedisClient, key: string, options: LockOptions = {}) {
        this.#external = externalTokens(options);
        demand(client, '"client" is required');
        demandArgument(key, "key", "string");
        this.key = `mutex:${key}`;
        this.#given = onlyClient([client]);
        const defaults = defaultTimeoutOptions;
        const attempts = options.acquireAttemptsLimit ?? defaults.acquireAttemptsLimit;
        const pauses = (attempts - 1) * Math.max(options.retryInterval ?? defaults.retryInterval, 1);
        this.#timeout = Math.max(Math.min(options.acquireTimeout ?? defaults.acquireTimeout, pauses, ENDLESS), 0);
        this.#ttl = options.lockTimeout ?? defaults.lockTimeout;
        this.#renews = (options.refreshInterval ?? 1) > 0;
        this.#identifier = options.identifier ?? this.#external;
        this.#options = options;
    }

    /** The option `identifier`. Without it, the owner token of the latest acquire, and a random text before the first one. */
    get identifier(): string {
        const { identifierSuffix } = this.#options;
        this.#identifier ??= identifierSuffix ? `${randomUUID()}-${identifierSuffix}` : randomUUID();
        return this.#identifier;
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
            throw new TimeoutError(`Acquire ${this.kind} ${this.key} timeout`);
        }
    }

    /**
     * Waits as {@link acquire} does, and returns whether the lock is held.
     *
     * @throws The signal's reason, and the other errors of fencelock's `Lock.acquire`, such as `UnavailableError`.
     */
    async tryAcquire(abortSignal?: AbortSignal): Promise<boolean> {
        const client = lockingClient(this.#given);
        if (this.#external !== undefined) {
            return this.#takeOver(client, this.#external);
        }
        const { identifier, identifierSuffix } = this.#options;
        const terms = this.#renews ? renewed(this.#ttl) : expiring(client, this.#ttl);
        const label = identifier ?? identifierSuffix;
        try {
            const waiting = { timeout: this.#timeout, patience: patienceOf(this.#given), signal: abortSignal };
            this.#keep(client, await this.acquireLeases(client, { ...terms, label, slots: this.slots }, waiting));
            return true;
        } catch (error) {
            if (error instanceof AcquireTimeoutError) {
                return false;
            }
            throw error;
        }
    }

    /** Acquires one lease for each permit. @internal */
    protected async acquireLeases(client: Client, terms: Terms, waiting: Waiting): Promise<Lease[]> {
        return [await acquiredOne(client, this.key, terms, waiting)];
    }

    #keep(client: Client, leases: Lease[]): void {
        const holding = { client, leases, tokens: tokensOf(leases), until: 0 };
        this.#fence = leases.at(-1)?.fence;
        this.#identifier = this.#options.identifier ?? holding.tokens;
        for (const earlier of this.#held) {
            if (earlier.leases.length === 0 && earlier.until < performance.now()) {
                this.#forget(earlier);
            }
        }
        this.#held.add(holding);
        if (!this.#renews) {
            this.#stop(holding);
            return;
        }
        renewing.add(holding);
        for (const lease of leases) {
            lease.onLost((cause) => this.#lose(holding, cause));
        }
    }

    /** The engine renews only its own leases, so a timer renews these. */
    async #takeOver(client: Client, tokens: string): Promise<boolean> {
        const holding: Holding = { client, tokens, leases: [], until: 0 };
        if (!(await answered(patienceOf(this.#given), () => this.#renew(holding)))) {
            return false;
        }
        this.#external = undefined;
        this.#held.add(holding);
        if (this.#renews) {
            const renew = async () => {
                const isHeld = await this.#renew(holding).catch(() => performance.now() < holding.until);
                if (!isHeld || performance.now() >= holding.until) {
                    this.#lose(holding);
                }
            };
            holding.timer = setInterval(renew, this.#ttl / 3).unref();
        }
        return true;
    }

    async #renew(holding: Holding): Promise<boolean> {
        // The lease counts from before the request, less 1% for the drift of clocks.
        const until = performance.now() + this.#ttl * 0.99;
        const isHeld = (await this.#byTokens(holding.client, holding.tokens, this.#ttl)) === this.permits;
        holding.until = isHeld ? Math.max(until, holding.until) : 0;
        return isHeld;
    }

    #byTokens(client: Client, tokens: string, ttl?: number): Promise<number> {
        return byTokens(client, new Array(this.permits).fill(this.key), tokens, ttl);
    }

    #lose(holding: Holding, cause?: unknown): void {
        if (!this.#forget(holding)) {
            return;
        }
        // The other permits are of no use any more.
        releaseAll(holding.leases).catch(() => undefined);
        const error = new LostLockError(`Lost ${this.kind} for key ${this.key}`, { cause });
        const { onLockLost } = this.#options;
        if (onLockLost) {
            Promise.resolve().then(() => onLockLost.call(this, error));
        } else if (!(cause instanceof LockLostError && cause.reason === "closed")) {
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
            holding.until = performance.now() + Math.min(...leases.map(remainingOf));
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
        const patience = patienceOf(this.#given);
        const byToken = (client: Client, tokens: string) => answered(patience, () => this.#byTokens(client, tokens));
        const releases = [...this.#held].map((holding) => {
            this.#forget(holding);
            const { client, leases, tokens } = holding;
            if (leases.length > 0) {
                return released(client, leases, tokens, patience);
            }
            return byToken(client, tokens).catch((error) => {
                // Nothing repeats this release in the background, so the next call has to.
                this.#held.add({ ...holding, until: 0 });
                throw error;
            });
        });
        if (this.#external !== undefined) {
            releases.push(byToken(lockingClient(this.#given), this.#external));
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
        this.kind = "semaphore";
        this.key = `semaphore:${key}`;
        this.slots = limit;
    }
}

/** A semaphore whose holder takes `permits` slots: all of them, or none. */
export class MultiSemaphore extends Semaphore {
    constructor(client: RedisClient, key: string, limit: number, permits: number, options?: LockOptions) {
        super(client, key, limit, options);
        demandArgument(permits, "permits", "number");
        demand(Number.isInteger(permits) && permits > 0, '"permits" must be a whole number from 1 on');
        this.kind = "multi-semaphore";
        this.permits = permits;
    }

    /** Two callers with a part of their slots could wait for each other. So a second lock lets one caller at a time collect. @internal */
    protected override async acquireLeases(client: Client, terms: Terms, waiting: Waiting): Promise<Lease[]> {
        if (this.permits === 1) {
            return super.acquireLeases(client, terms, waiting);
        }
        const end = performance.now() + waiting.timeout;
        const rest = () => ({ ...waiting, timeout: Math.max(end - performance.now(), 0) });
        const slot = client.lock(this.key, terms);
        const turn = await acquired(client.lock(`${this.key}:permits`, renewed(terms.ttl ?? 0)), this.key, rest());
        let leases: Lease[] = [];
        try {
            while (leases.length < this.permits) {
                leases.push(await acquired(slot, this.key, rest()));
                // A slot may have expired during the wait for the next one.
                const held = leases.filter((lease) => lease.isHeld());
                if (held.length < leases.length && performance.now() > end) {
                    throw new AcquireTimeoutError("a slot has expired during the wait", { lock: this.key });
                }
                leases = held;
            }
        } catch (error) {
            await releaseAll(leases).catch(() => undefined);
            throw error;
        } finally {
            await releaseAll([turn]).catch(() => undefined);
        }
        return levelled(leases, terms);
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
        this.kind = "redlock-mutex";
    }
}

/** A {@link Semaphore} for a list of one client. More clients are refused. */
export class RedlockSemaphore extends Semaphore {
    constructor(clients: RedisClient[], key: string, limit: number, options?: LockOptions) {
        super(onlyOf(clients), key, limit, options);
        this.kind = "redlock-semaphore";
    }
}

/** A {@link MultiSemaphore} for a list of one client. More clients are refused. */
export class RedlockMultiSemaphore extends MultiSemaphore {
    constructor(clients: RedisClient[], key: string, limit: number, permits: number, options?: LockOptions) {
        super(onlyOf(clients), key, limit, permits, options);
        this.kind = "redlock-multi-semaphore";
    }
}
