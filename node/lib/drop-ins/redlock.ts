/**
 * A drop-in for the packages `redlock` 5 (the default export) and `@sesamecare-oss/redlock` (the export `Redlock`). It uses the same
 * keys, so old and new processes exclude each other. All times are in ms.
 *
 * These differences hold for all drop-ins of this package:
 *
 * - If you close the Redis client or call `redlock.quit()`, all waits end, and you can no longer acquire or extend a lock.
 *   Releasing a lock still works. An automatically renewed lock stays held until you release it.
 * - If your tests use a mock Redis client, such as ioredis-mock or an empty object, set `FENCELOCK_URL=memory:`. The drop-ins
 *   then keep the locks in memory. Without that setting, a drop-in's constructor accepts the mock, but its first lock call
 *   fails. With a real Redis client, the drop-ins ignore `FENCELOCK_URL=memory:`. The drop-ins refuse a home-made mock that has
 *   an `evalsha` method, because it looks like a wrapper around a real client.
 * - fencelock bypasses wrappers: overridden methods of your client, or an object with the client in a field or in the getter
 *   `client`, `redis` or `redisClient`.
 * - A Redis client for each request is fine. Redis clients with equal settings share fencelock's connections.
 * - If you give an automatically renewed semaphore a TTL above 1 h, the drop-in lowers the TTL to 1 h. On stores other than
 *   Redis, the drop-ins cap the TTL of every automatically renewed lock in this way.
 * - A duration must be finite and above 0, or the call throws an `InvalidArgumentError`.
 * - If your Redis client's wrapper renames keys, the acquire throws an `InvalidArgumentError`: give the drop-in
 *   `await connect(redis, { prefix })` instead. If the wrapper hides its client, as in a closure or a `#private` field, or has
 *   clients of several databases, pass the client itself.
 * - Await each call on a lock before you make the next one. Calls that you don't await normally keep their order, but can lose
 *   it in an outage, under overload or after a timeout. Always await a `MultiSemaphore`'s acquire, and don't extend a lock that
 *   you have released.
 *
 * @module fencelock/redlock
 */

import { EventEmitter } from "node:events";
import { type Client, TokenAction } from "../api/client.js";
import type { Lease } from "../api/lease.js";
import { AcquireTimeoutError, InvalidArgumentError, UnsupportedError } from "../base/error.js";
import { quoted } from "../base/text.js";
import { isKnownRedisClient, readRedisClient } from "../redis/clients.js";
import {
    type AnyClient,
    asClientError,
    holdingClient,
    isOwnClient,
    lockingClient,
    onlyClient,
    outageOf,
    unwrapClient,
} from "./clients.js";
import { closeSignalOf, quitClient } from "./closing.js";
import {
    actByTokens,
    canRenew,
    expiringOptions,
    exposeMessage,
    handleOf,
    releaseAll,
    remainingOf,
    renewedOptions,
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
import { extending, LockKeeper, renewing } from "./using.js";
import { REDLOCK_5 } from "./wrappers.js";

/** How to wait for a lock, and how long to trust it. */
export interface Options {
    /** The fraction of the duration by which `expiration` is early. The default and the minimum are 0.01. */
    readonly driftFactor?: number;
    /** An acquire waits in the queue for `retryCount` times `retryDelay`; with -1 without limit. Default 10. */
    readonly retryCount?: number;
    /**
     * The time that each retry adds to the wait. A waiter also polls at this interval, to notice a release by redlock itself.
     * Default 200.
     */
    readonly retryDelay?: number;
    /** Lengthens the wait if it exceeds `retryDelay`, because redlock's random pauses are never negative. Default 100. */
    readonly retryJitter?: number;
    /** How long before its expiration `using` extends a lock that the engine doesn't renew, such as a mocked one. Default 500. */
    readonly automaticExtensionThreshold?: number;
    /** The database, for the constructor of the export `Redlock`. Default 0. */
    readonly db?: number;
}

/** The type of {@link Options} for a program's own variables. It fits redlock, which requires each setting, and its fork. */
export type Settings = { readonly [Name in keyof Options]?: Untyped };

/** Custom scripts. A function is refused. A string has no effect, as in redlock. */
export type Scripts = {
    readonly [Name in ScriptName]?: string | ((script: string) => string);
};

type ScriptName = "acquireScript" | "extendScript" | "releaseScript";
type LoadedScripts = { readonly [Name in ScriptName]: { value: string; hash: string } };

/** The server's response to one attempt. */
export type ClientExecutionResult =
    | {
          /** The client that was asked. */
          client: Untyped;
          /** The attempt has succeeded. */
          vote: "for";
          /** The number of resources that it applied to. */
          value: number;
      }
    | {
          /** The client that was asked. */
          client: Untyped;
          /** The attempt has failed. */
          vote: "against";
          /** Why it has failed. */
          error: Error;
      };

/** The votes of one attempt. There is only one client, and so only one vote. */
export interface ExecutionStats {
    /** The number of servers: always 1. */
    readonly membershipSize: number;
    /** The votes that an attempt needs: always 1. */
    readonly quorumSize: number;
    /** The client, if the attempt has succeeded. */
    readonly votesFor: Set<Untyped>;
    /** The client and its error, if the attempt has failed. */
    readonly votesAgainst: Map<Untyped, Error>;
}

/** The result of a release. */
export interface ExecutionResult {
    /** The votes of each attempt. */
    attempts: ReadonlyArray<Promise<ExecutionStats>>;
    /** When the call began, by `Date.now()`: always a number. Only the fork of redlock declares it. */
    start?: Untyped;
}

/** A signal that aborts when the lock of a `using` is lost. */
export type RedlockAbortSignal = AbortSignal & {
    /** Why the lock was lost. */
    error?: Error;
};

/** The second argument of a routine. */
export interface RedlockUsingContext {
    /** The lock, with its fencing token and its current expiration. */
    lock: Lock;
    /** How often a timer has extended the lock. It stays 0 while the engine renews the lock in the background. */
    extensions: number;
}

/** A function that runs while the lock is held. */
export type Routine<T> = (signal: RedlockAbortSignal, context: RedlockUsingContext) => Promise<T>;

/** Another holder has a resource. It is emitted as `error`, and is a vote in the attempts of an {@link ExecutionError}. */
export class ResourceLockedError extends Error {
    /** The class's name. */
    override name: Untyped = "ResourceLockedError";

    constructor(message?: string, options?: { cause?: unknown }) {
        super(message, options);
        exposeMessage(this);
    }
}

/** An acquire, an extension or a release has failed. `cause` says why. */
export class ExecutionError extends Error {
    /** The class's name. */
    override name: Untyped = "ExecutionError";

    constructor(
        message: string,
        /** The votes of each attempt. */
        readonly attempts: ReadonlyArray<Promise<ExecutionStats>>,
        options?: { cause?: unknown },
    ) {
        super(message, options);
        exposeMessage(this);
    }
}

/** Resources that are held until `expiration`. Another process can recreate the lock from `resources` and `value`. */
export class Lock {
    /** The fencing token of each resource, by name; empty for a lock that a program has constructed. A test double may lack it. */
    fences?: Untyped = {};
    /** The fencing token of the first resource. */
    fence?: number | undefined;

    constructor(
        /** The object that releases and extends this lock. */
        readonly redlock: Untyped,
        /** The names of the locked resources. */
        readonly resources: string[],
        /** The value of the resources' keys. Where each has its own, as in a `using`, they are joined by commas. */
        readonly value: string,
        /** The votes of each attempt. */
        readonly attempts: ReadonlyArray<Promise<ExecutionStats>>,
        /** When the lock expires, by `Date.now()`; 0 after a release or an extension. */
        public expiration: number,
        /** The settings of the acquire. */
        readonly settings?: Options | undefined,
    ) {}

    /** Releases this lock. See {@link Redlock5.release}. */
    release(): Promise<ExecutionResult> {
        return this.redlock.release(this);
    }

    /** Extends this lock. See {@link Redlock5.extend}. */
    extend(duration: number): Promise<Lock> {
        // Only the fork extends with the settings of the acquire.
        return this.redlock.extend(this, duration, this.redlock instanceof Redlock ? this.settings : undefined);
    }
}

/** These messages are redlock's own, as programs compare them. */
const NO_QUORUM = "The operation was unable to achieve a quorum during its retry window.";
const EXPIRED = "Cannot extend an already-expired lock.";

/** The most entries in a list of attempts. `retryCount` itself has no limit. */
const MAX_ATTEMPTS = 1000;

function checkDuration(duration: number): void {
    if (Math.floor(duration) !== duration) {
        throw new InvalidArgumentError("Duration must be an integer value in milliseconds.");
    }
}

/**
 * Refuses a string in place of the array, which only redlock 4 accepts. redlock 5 takes each letter of a string for a resource.
 * If the drop-in locked the whole string, the two would not exclude each other.
 */
function checkResources(resources: unknown): void {
    if (!Array.isArray(resources)) {
        const array = typeof resources === "string" ? `[${quoted(resources)}]` : "[...names]";
        throw new InvalidArgumentError(
            `the resources are no array; write acquire(${array}, duration) or using(${array}, duration, routine), also in the ` +
                "programs that still use redlock 5, which locks each letter of a string",
        );
    }
}

/** Returns the fencing tokens by resource. */
function fencesOf(leases: readonly Lease[]): Record<string, number> {
    // V8 keeps an object that starts without a prototype as a hash table. For any other, each new name would make a hidden class.
    const fences: Record<string, number> = Object.create(null);
    for (const { name, fence } of leases) {
        fences[name] = fence;
    }
    return Object.setPrototypeOf(fences, Object.prototype);
}

function statsOf(client: AnyClient, against?: Error): Promise<ExecutionStats> {
    const votesFor = new Set(against ? [] : [client]);
    const votesAgainst = new Map(against ? [[client, against]] : []);
    return Promise.resolve({ membershipSize: 1, quorumSize: 1, votesFor, votesAgainst });
}

function partlyAppliedError(applied: number, all: number, cause?: unknown): ResourceLockedError {
    const message = `The operation was applied to: ${applied} of the ${all} requested resources.`;
    return new ResourceLockedError(message, cause === undefined ? undefined : { cause });
}

/**
 * The default export: the locks of one server, in the database of the client. It emits `error` for each call that fails.
 *
 * It differs from redlock in these ways:
 *
 * - Each call emits only one `error` event. If a lock is granted but expires before `acquire` returns, the attempt counts as
 *   failed.
 * - The time that a call spends waiting doesn't count against the lock's duration. So `lock.expiration` can be later than with
 *   redlock. The Redis key never expires before `lock.expiration`.
 * - If the lock is lost, `extend` and `release` fail at once, and `expiration` becomes 0. In an outage, the message of an
 *   `ExecutionError` ends with the underlying error.
 * - If you call `using` with a duration of up to 1 h, fencelock renews the lock in the background. It does so three times within
 *   each duration. If fencelock renews a lock in the background, it may also release the lock when the process exits.
 * - If you override `acquire`, pass its `settings` object on to the original method. Otherwise `using` can't renew the lock in
 *   the background, and calls `extend` from a timer instead. `extend` itself retries during an outage. So after one failed
 *   `extend`, `using` aborts the routine's signal at once.
 * - `using` accepts any value for `automaticExtensionThreshold`.
 * - If your routine throws and the release also fails, `using` throws the routine's error.
 * - A call can lock at most 10,000 resources. While a call waits for one resource, some of its others can stay locked; if its
 *   process freezes, for 10 s at most. If the wait fails, those resources are freed a few ms after its promise rejects.
 * - `extend` changes all resources or none. If they need several requests and one resource is lost, a second round trip restores
 *   the expiries that were changed. The other resources of a `using` keep the longer expiry until their release.
 */
export class Redlock5 extends EventEmitter {
    /** The client that was passed to the constructor. */
    readonly clients: Set<Untyped>;
    /** The constructor's settings, with their defaults. */
    readonly settings: Required<Omit<Options, "db">> & Pick<Settings, "db">;
    readonly #givenClient: AnyClient;
    /** The `ExecutionStats` that redlock reports for a successful attempt. They are always the same, so all calls share them. */
    #success: Promise<ExecutionStats> | undefined;
    /** The database that replaces that of the client. @internal */
    protected database: number | undefined;

    /**
     * @param clients One client of ioredis, node-redis or fencelock.
     * @param scripts Custom scripts, which are refused.
     * @throws {InvalidArgumentError} There is not exactly one client, or its settings can't be read.
     */
    constructor(clients: Iterable<AnyClient>, settings: Options = {}, scripts: Scripts = {}) {
        super();
        // Without a listener, an emitted error would be thrown.
        this.on("error", () => undefined);
        this.clients = new Set(clients);
        if (this.clients.size === 0) {
            throw new InvalidArgumentError("Redlock must be instantiated with at least one redis client.");
        }
        refuseScripts(...Object.values(scripts));
        if (settings.db !== undefined && !(this instanceof Redlock)) {
            throw new InvalidArgumentError(
                'redlock has no setting db; write import { Redlock } from "fencelock/redlock"',
            );
        }
        this.#givenClient = onlyClient([...this.clients]);
        const defaults = { ...DEFAULTS, automaticExtensionThreshold: 500, ...(this instanceof Redlock && { db: 0 }) };
        this.settings = withNumbers(defaults, settings);
    }

    /** @throws {UnsupportedError} Always: fencelock does not run the scripts of redlock. */
    get scripts(): LoadedScripts {
        throw new UnsupportedError(
            "fencelock runs its own Lua scripts, and loads them itself; leave this use of them out",
        );
    }

    get #client(): Client {
        return lockingClient(this.#givenClient, this.database);
    }

    /** Closes the client that was passed to the constructor. Waits end, and later acquires and extensions fail. */
    async quit(): Promise<void> {
        await quitClient(this.#givenClient);
    }

    /**
     * Acquires all resources for `duration`. The lock is not renewed, and outlasts this process.
     *
     * @throws {ExecutionError} A resource was still taken at the end of the wait, or the server failed.
     * @throws {InvalidArgumentError} The resources are no array, or a name or the duration can't be used.
     */
    async acquire(resources: string[], duration: number, settings?: Options): Promise<Lock> {
        checkDuration(duration);
        checkResources(resources);
        const [client, value, timing] = [this.#client, chosenValue(this), this.#timing(settings)];
        const renews = LockKeeper.of(settings) !== undefined && canRenew(client, duration, value);
        const outage = outageOf(this.#givenClient);
        const options = renews ? renewedOptions(duration, outage) : expiringOptions(client, duration, outage, value);
        options.pollInterval = meanPauseOf(timing);
        const given = this.#givenClient;
        let leases: Lease[];
        try {
            const names = namesOf(resources);
            const signal = closeSignalOf(given);
            const wanted = { given, client, caller: REDLOCK_5, name: names[0], database: this.database, signal };
            leases = await acquireAll(wanted, names, options, timing);
        } catch (error) {
            const vote = error instanceof AcquireTimeoutError ? partlyAppliedError(0, resources.length, error) : error;
            throw isFailure(error) ? this.#failure(vote as Error, attemptsOf(timing)) : error;
        }
        const expiration = expirationOf(Date.now(), remainingOf(leases), duration, timing);
        const lock = new Lock(this, resources, tokensOf(leases), this.#attempts(), expiration, settings);
        lock.fences = fencesOf(leases);
        lock.fence = leases[0]?.fence;
        takers.set(lock, client);
        // Look the keeper up again: a subclass may have stopped waiting for this call meanwhile, which ends its `using`.
        const keeper = LockKeeper.of(settings);
        if (renews && keeper && leases.length > 0) {
            keeper.keep(lock.value, leases);
            return lock;
        }
        handleOf(leases)?.abandon();
        return lock;
    }

    #clientOf(lock: Lock): Client {
        return holdingClient(this.#givenClient, takers.get(lock), this.database);
    }

    #timing(settings: Options | undefined): Redlock5["settings"] {
        return settings ? withNumbers(this.settings, settings) : this.settings;
    }

    #attempts(against?: Error, count = 1): Promise<ExecutionStats>[] {
        if (against === undefined) {
            this.#success ??= statsOf(this.#givenClient);
            return [this.#success];
        }
        return new Array(Math.min(Math.floor(count), MAX_ATTEMPTS)).fill(statsOf(this.#givenClient, against));
    }

    #failure(error: Error, attempts = 1): ExecutionError {
        const vote = asClientError(this.#givenClient, error);
        this.emit("error", vote);
        const message = vote instanceof ResourceLockedError ? NO_QUORUM : `${NO_QUORUM} The cause: ${vote.message}`;
        return new ExecutionError(message, this.#attempts(vote, attempts), { cause: vote });
    }

    /** Awaits a request, and turns a failure of the server into redlock's error. */
    async #send<T>(request: Promise<T>): Promise<T> {
        try {
            return await request;
        } catch (error) {
            throw isFailure(error) ? this.#failure(error) : error;
        }
    }

    /**
     * Releases a lock. The first waiter gets it at once.
     *
     * @throws {ExecutionError} The lock had expired or was released before, or the server failed.
     */
    async release(lock: Lock, _settings?: Options): Promise<ExecutionResult> {
        const [start, names] = [Date.now(), namesOf(lock.resources)];
        lock.expiration = 0;
        const leases = renewing.get(lock.value);
        renewing.delete(lock.value);
        const request = leases
            ? releaseAll(leases)
            : actByTokens(
                  this.#clientOf(lock),
                  names,
                  lock.value,
                  TokenAction.RELEASE,
                  outageOf(this.#givenClient),
              ).then(({ count }) => count);
        const applied = await this.#send(request);
        if (applied < names.length) {
            throw this.#failure(partlyAppliedError(applied, names.length));
        }
        return { attempts: this.#attempts(), start };
    }

    /**
     * Keeps a lock for `duration` from now on. A lock that the engine renews for a `using` is never shortened. For any other, a
     * shorter time lowers `expiration` even if the call fails.
     *
     * @returns The lock that replaces the given one.
     * @throws The errors of {@link release}.
     */
    async extend(existing: Lock, duration: number, settings?: Options): Promise<Lock> {
        checkDuration(duration);
        if (existing.expiration < Date.now()) {
            throw new ExecutionError(EXPIRED, []);
        }
        const { resources, value } = existing;
        const [start, names, closed] = [Date.now(), namesOf(resources), closeSignalOf(this.#givenClient)];
        // redlock's `using` retries an extension until the lock expires, whatever the client's settings are.
        const outage = extending.has(existing) ? Math.max(existing.expiration - start, 0) : outageOf(this.#givenClient);
        const action = renewing.has(value) ? TokenAction.AT_LEAST : TokenAction.SET;
        const client = this.#clientOf(existing);
        const extension = {
            client,
            duration,
            timing: this.#timing(settings),
            outage,
            closed,
            action,
        };
        const expiration = await this.#send(extendAll(existing, names, extension));
        if (expiration === false) {
            throw this.#failure(partlyAppliedError(0, names.length));
        }
        existing.expiration = 0;
        const lock = new Lock(this, resources, value, this.#attempts(), expiration, settings);
        lock.fences = existing.fences ?? {};
        lock.fence = existing.fence;
        takers.set(lock, takers.get(existing));
        return lock;
    }

    /**
     * Acquires all resources, runs a routine, and releases them. A lock of up to 1 h is renewed even while the event loop is blocked.
     * It calls {@link acquire} and the lock's `release`, so a subclass or a test can replace them.
     *
     * @param duration How long a crashed holder blocks others.
     * @returns The routine's result.
     * @throws {ExecutionError} As {@link acquire}, and after the routine if the lock was lost.
     * @throws The routine's error.
     */
    using<T>(resources: string[], duration: number, settings: Options, routine?: Routine<T>): Promise<T>;
    /** Acquires all resources with the constructor's settings, runs a routine, and releases them. */
    using<T>(resources: string[], duration: number, routine: Routine<T>): Promise<T>;
    async using<T>(
        resources: string[],
        duration: number,
        third: Options | Routine<T>,
        fourth?: Routine<T>,
    ): Promise<T> {
        checkDuration(duration);
        const [settings, routine] = typeof third === "function" ? [undefined, third] : [third, fourth];
        if (typeof routine !== "function") {
            throw new InvalidArgumentError(
                "INVARIANT: routine is not a function. using() has no routine; give it last: using(resources, duration, async (signal) => …)",
            );
        }
        const controller = new AbortController();
        const keeper = new LockKeeper((cause) => this.#abort(controller, cause));
        const all = { ...this.settings, ...settings };
        try {
            const lock = await keeper.acquire(all, () => this.acquire(resources, duration, all));
            const timing = this.#timing(all);
            const context = new Context(lock, (leases) =>
                expirationOf(Date.now(), remainingOf(leases), duration, timing),
            );
            if (!renewing.has(lock?.value)) {
                keeper.extend(context, duration, Math.min(timing.automaticExtensionThreshold, duration / 2));
            }
            const release = () => keeper.stop().then(() => Context.release(context));
            let result: T;
            try {
                result = await routine(controller.signal, context);
            } catch (error) {
                // The routine's error says more than that of the release, which is still emitted.
                await release().catch(() => undefined);
                throw error;
            }
            await release();
            return result;
        } finally {
            keeper.end();
        }
    }

    #abort(controller: AbortController, cause: unknown): void {
        const signal: RedlockAbortSignal = controller.signal;
        if (!signal.aborted) {
            signal.error = new ExecutionError(EXPIRED, [], { cause });
            controller.abort();
            this.emit("error", cause);
        }
    }
}

/** The second argument of the routine of a `using`. Reading its `lock` updates `lock.expiration` from the engine's renewals. */
class Context {
    declare lock: Lock;
    extensions = 0;
    #lock: Lock;
    readonly #expiration: (leases: Lease[]) => number;

    /**
     * The descriptor of the property `lock`. It is defined on each context instead of the prototype, so that `{ ...context }`
     * copies the lock. All contexts use the same getter and setter, as new functions would give each its own hidden class in
     * V8.
     */
    static readonly #LOCK: PropertyDescriptor & ThisType<Context> = {
        get() {
            const leases = renewing.get(this.#lock?.value);
            if (leases) {
                this.#lock.expiration = this.#expiration(leases);
            }
            return this.#lock;
        },
        set(next) {
            this.#lock = next;
        },
        enumerable: true,
        configurable: true,
    };

    constructor(lock: Lock, expiration: (leases: Lease[]) => number) {
        this.#lock = lock;
        this.#expiration = expiration;
        Object.defineProperty(this, "lock", Context.#LOCK);
    }

    /** Releases a context's lock. It bypasses the getter `lock`, which would needlessly ask the engine for the expiration. */
    static release(context: Context): Promise<ExecutionResult> {
        return context.#lock.release();
    }
}

/** The drop-in for `@sesamecare-oss/redlock`. It is like the default export, but its setting `db` chooses the database. */
export class Redlock extends Redlock5 {
    /** @throws {InvalidArgumentError} As for the default export, and if the database is invalid or ambiguous. */
    constructor(clients: Iterable<AnyClient>, settings: Options = {}) {
        super(clients, settings);
        const client = unwrapClient([...this.clients][0]);
        const { db } = settings;
        if (db !== undefined && (isOwnClient(client) || !Number.isInteger(db) || db < 0 || db > 15)) {
            throw new InvalidArgumentError("db needs a number from 0 to 15 and a Redis client; otherwise leave it out");
        }
        const own = isKnownRedisClient(client) ? Number(readRedisClient(client).db ?? 0) : 0;
        if (db === undefined && own !== 0) {
            throw new InvalidArgumentError(
                `the client uses database ${own}, but @sesamecare-oss/redlock locks in database 0 since version 1.3; ` +
                    `give the setting db: 0, or db: ${own} if your old locks are there`,
            );
        }
        this.database = isKnownRedisClient(client) ? (db ?? 0) : undefined;
    }
}

export default Redlock5;
