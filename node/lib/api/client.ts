/** `connect` and `Client`: the connection to the server of one URL. */

import { module, native, shareCas } from "#binary";
import { InvalidArgumentError, UnavailableError, unwrap } from "../base/error.js";
import { type Holder, toHolder } from "../base/holder.js";
// The declarations keep this import, and older module resolution settings of TypeScript can't resolve `#binary`.
import type { Module } from "../engine/binary.js";
import type { CredentialsFunction } from "../engine/credentials.js";
import { flushRequests } from "../engine/last-releases.js";
import { LockHandles } from "../engine/lock-handles.js";
import { abortableOutcome, outcome, port } from "../engine/port.js";
import type { HeldParts, InspectionParts, Client as Native } from "../native.js";
import { isRedisClient, type RedisClient, readRedisClient } from "../redis/clients.js";
import { DatabaseCheck } from "../redis/databases.js";
import { refuseParameters } from "../redis/parameters.js";
import type { Probe } from "../redis/probes.js";
import { toTarget } from "../redis/target.js";
import type { Body } from "../scopes/scope.js";
import type { Usage } from "./idle-clients.js";
import type { Lease } from "./lease.js";
import { Lock } from "./lock.js";
import {
    type CloseOptions,
    type ConnectOptions,
    checkClose,
    checkElection,
    checkList,
    checkName,
    checkOnce,
    checkText,
    checkUrl,
    connectParts,
    type ElectionOptions,
    type EveryOptions,
    type ListOptions,
    type LockOptions,
    type NamedOption,
    namedOptions,
    type OnceOptions,
    periodicOptions,
    refuseWork,
} from "./options.js";
import { checkJob, Election, Locks, runIfDue, runOnce } from "./recipes.js";

/** The environment variable with the default URL. */
export const URL_VARIABLE = "FENCELOCK_URL";

/** The default of `connectTimeout`, in ms. */
const DEFAULT_CONNECT_TIMEOUT = 5000;

/** The options of a drop-in's lock. Times are in ms. @internal */
export interface DropInOptions extends Pick<LockOptions, "ttl" | "label" | "slots" | "confirmRelease"> {
    /** A fixed expiry, in place of `ttl`. Abandon the lease after the acquire: the server then owns the expiry. */
    expiry?: number | undefined;
    /** The value of the key, in place of a random one. It needs `expiry`. */
    token?: string | undefined;
    /** How long an attempt or a release is retried while the server is unreachable. A timeout then limits only the wait for a taken lock. */
    outage?: number | undefined;
    /** The least time between a waiter's polls. A waiter polls because another library's release notifies nobody. */
    pollInterval?: number | undefined;
}

/** What `Client.tokenAction` does to a lock. The numbers are defined by the engine. @internal */
export const TokenAction = { RELEASE: 1, SET: 2, AT_LEAST: 4 } as const;
/** @internal */
export type TokenAction = (typeof TokenAction)[keyof typeof TokenAction];

/** The holders and waiters of a lock. */
export interface Inspection {
    /** The lock's name. */
    name: string;
    /** The holders; empty if the lock is free. An exclusive lock has at most one. */
    holders: Holder[];
    /** The first holder; `null` if the lock is free. */
    holder: Holder | null;
    /** The number of waiters in the queue. */
    waiters: number;
}

/**
 * Connects to a server.
 *
 * @param url A URL such as `redis://user:password@host:6379/0`, `rediss://…` for TLS, `redis+unix:///path?db=0`,
 *   `postgres://user@host/database`, `zookeeper://h1,h2,h3/path`, `kubernetes:` or `file:PATH`. Default: the environment
 *   variable `FENCELOCK_URL`.
 *   A client of ioredis, iovalkey or node-redis is accepted in place of the URL. Its address, login, TLS
 *   settings, database and key prefix are read once, and its `credentialsProvider` is taken over. Its own connection is used
 *   only once, to check which database it has selected. With `lazy`, the first acquire waits for that check if the client
 *   does not answer within 2 s.
 * @param options The key prefix, timeouts (ms), TLS settings and a credentials function. They override those of a Redis client.
 * @returns A client for any number of locks. Close it at the end, or use `await using`.
 * @throws {InvalidArgumentError} The URL is missing, or the URL, the Redis client or an option can't be used. That includes a
 *   Redis client that has selected a database which its settings don't show, or whose URL has a parameter of fencelock.
 * @throws {UnavailableError} The server can't be reached, or its certificate is not accepted. Or the Redis client does not
 *   answer within `connectTimeout`, for example because it is blocked in `BLPOP`.
 * @throws {DeniedError} The server refuses the password, the user or the client certificate.
 */
export async function connect(url?: string | RedisClient, options: ConnectOptions = {}): Promise<Client> {
    if (isRedisClient(url)) {
        return await connectLike(url, options);
    }
    const client = Client.lazy(resolveUrl(url), options);
    if (options.lazy !== true) {
        await client.open();
    }
    return client;
}

async function connectLike(redis: RedisClient, options: ConnectOptions): Promise<Client> {
    const settings = readRedisClient(redis);
    const target = toTarget(settings, options);
    refuseParameters(settings.ignored, options);
    const client = Client.lazy(...target);
    const isLazy = options.lazy === true;
    const check = new DatabaseCheck(redis, isLazy || options.prefix !== undefined ? undefined : client);
    if (!isLazy) {
        await client.open();
    }
    try {
        await check.wait(isLazy ? 0 : (options.connectTimeout ?? DEFAULT_CONNECT_TIMEOUT));
    } catch (error) {
        // A lazy connect must succeed while the server is down, so leave the check to the acquires.
        if (isLazy && error instanceof UnavailableError) {
            client.databaseCheck = check;
            return client;
        }
        await client.close();
        throw error;
    }
    return client;
}

/** Returns the given URL, or that of the environment. @internal */
export function resolveUrl(url: string | undefined): string {
    if (typeof url === "object" && url !== null && !Array.isArray(url)) {
        throw new InvalidArgumentError(
            "the URL is an object; give a string, such as redis://localhost:6379/0, or a Redis client, and options after it: connect(url, options)",
        );
    }
    const chosen = url ?? (process.env[URL_VARIABLE] || undefined);
    if (chosen === undefined) {
        throw new InvalidArgumentError(
            `there is no URL, and ${URL_VARIABLE} is not set; pass a URL such as redis://localhost:6379/0, or set ${URL_VARIABLE}`,
        );
    }
    checkUrl(chosen);
    return chosen;
}

/** Keeps each client's credentials function alive for as long as the client. */
const credentialsOfClients = new WeakMap<Client, CredentialsFunction>();
/** The open clients that hold a garbage-collected lease. Collecting such a client would close it, and so release the lock. */
const clientsOfForgottenLeases = new Set<Client>();

/**
 * A connection to one server, and the source of {@link Lock}s. Create it with {@link connect}.
 *
 * Share one client across the whole program: it serves any number of locks and concurrent calls, and reconnects by itself. An idle
 * client does not keep the process alive. {@link close} it at shutdown, or declare it with `await using`.
 *
 * All durations are in ms, and all errors of fencelock extend `FencelockError`.
 *
 * @example
 * ```ts
 * import { connect } from "fencelock";
 *
 * await using client = await connect(); // the URL from FENCELOCK_URL
 * const lock = client.lock("orders", { label: "worker-1" });
 *
 * await lock.using(async () => {
 *     const { holder } = await client.inspect("orders");
 *     console.log(holder?.label); // prints: worker-1
 * });
 * ```
 */
export class Client implements AsyncDisposable {
    #native: Native;
    #handles: LockHandles;
    /**
     * The check of the Redis client's database, if that client did not answer during a lazy `connect`. Each acquire awaits it.
     *
     * @internal
     */
    databaseCheck: DatabaseCheck | undefined;
    /**
     * Counts this client's running calls and leases. Set only on a shared client, which may be disconnected while it has none.
     *
     * @internal
     */
    usage: Usage | undefined;
    /** The server's URL, without the password. */
    readonly server: string;
    /** The prefix of every lock's key. @internal */
    readonly prefix: string;
    /** The module that runs this client: `"native"`, or `"wasm"` where there is no native module, as in Bun and Deno. */
    readonly module: Module = module;

    private constructor(handle: Native) {
        if (!(handle instanceof native.Client)) {
            throw new InvalidArgumentError("a Client is made by connect(): const client = await connect(url)");
        }
        this.#native = handle;
        this.#handles = new LockHandles(handle);
        this.server = handle.server;
        this.prefix = handle.prefix;
    }

    /** Creates a client that connects on first use. @internal */
    static lazy(url: string, options: ConnectOptions): Client {
        shareCas(url);
        const client = new Client(unwrap(native.Client.describe(port, url, connectParts(options))));
        if (options.credentials !== undefined) {
            credentialsOfClients.set(client, options.credentials);
        }
        return client;
    }

    /** How the backend stores an exclusive lock with a fixed expiry. @internal */
    get expirySupport(): Native["expirySupport"] {
        return this.#native.expirySupport;
    }

    /** Keeps this client from being garbage-collected before its close. @internal */
    keepUntilClosed(): void {
        clientsOfForgottenLeases.add(this);
    }

    /**
     * Disconnects this idle client, and takes over the engine of `fresh`, a lazy client with the same settings. `Lock` objects that
     * were created before can no longer be acquired.
     *
     * @internal
     */
    restartAs(fresh: Client): void {
        outcome(this.#native.beginClose(0)).catch(() => undefined);
        this.#native = fresh.#native;
        this.#handles = fresh.#handles;
    }

    /** Runs `work`, and keeps this client from being disconnected as idle until it settles. @internal */
    keepConnected<T>(work: () => Promise<T>): Promise<T> {
        return this.usage ? this.usage.during(work) : work();
    }

    /** Connects a lazy client. @internal */
    async open(): Promise<void> {
        await outcome(this.#native.beginConnect());
    }

    /**
     * Creates a {@link Lock} with this name and these options. Nothing is sent to the server until the lock is acquired.
     *
     * @param name The lock's name: 1 to 512 bytes in UTF-8, including the client's prefix.
     * @param options The TTL (ms; default 10,000, on Kubernetes 30,000), renewal, the longest hold (ms), a label and more.
     * @throws {InvalidArgumentError} The name or an option can't be used.
     */
    lock(name: string, options?: LockOptions): Lock;
    lock(name: string, options?: LockOptions, work?: unknown): Lock {
        checkName(name);
        refuseWork(work ?? options, "lock()");
        return this.#createLock(name, options === undefined ? [] : namedOptions(options), options ?? {});
    }

    /** Creates the lock of a drop-in, which has further options. @internal */
    dropInLock(name: string, options: DropInOptions): Lock {
        return this.dropInLocks([name], options)[0] as Lock;
    }

    /** Like `dropInLock`, for names that one `lockAll` acquires together. The options are converted only once for all. @internal */
    dropInLocks(names: readonly string[], options: DropInOptions): Lock[] {
        // The properties are listed, as V8 makes a new hidden class each time that a spread is followed by another property.
        const { ttl, label, slots, confirmRelease, expiry, token, outage = 0, pollInterval } = options;
        const common = { ttl, label, slots, confirmRelease, renew: expiry === undefined };
        const named = namedOptions(common);
        named.push(["drop_in", 1], ["outage", outage]);
        if (expiry !== undefined) {
            named.push(["expiry", expiry]);
        }
        if (pollInterval !== undefined) {
            named.push(["poll_interval", pollInterval]);
        }
        if (token !== undefined) {
            named.push(["token", Buffer.from(token)]);
        }
        checkNames(names);
        const handles = this.#handles.getAll(names, named);
        return handles.map((handle, at) => Lock.of(handle, names[at] as string, this, common));
    }

    #createLock(name: string, named: NamedOption[], options: LockOptions): Lock {
        return Lock.of(this.#handles.get(name, named), name, this, options);
    }

    /**
     * Takes over a lease that {@link Lease.detach} has turned into a text, usually in another process. The new lease has a greater
     * fencing token, so a text works only once. No waiter gets the lock in between. The call makes one attempt.
     *
     * @example
     * ```ts
     * import { connect } from "fencelock";
     *
     * await using client = await connect();
     * const lease = await client.lock("export-7").acquire();
     * const text = await lease.detach({ keep: 60_000 }); // send it with the job
     *
     * await using adopted = await client.adopt(text); // in the worker
     * console.log(adopted.name, adopted.fence > lease.fence); // prints: export-7 true
     * ```
     *
     * @param options The options of the new lease, as for {@link lock}.
     * @throws {LockLostError} The lease has ended, or was adopted before. The reason is `refused`.
     * @throws {InvalidArgumentError} The text is damaged or from a client with another prefix, or an option can't be used.
     * @throws {UnsupportedError} The store is ZooKeeper, or the options have `shared`, `slots` or `linger`.
     * @throws {UnavailableError} The server can't be reached. Call again with the same text.
     */
    async adopt(text: string, options: LockOptions = {}): Promise<Lease> {
        checkText(text, "the text of the lease");
        const named = namedOptions(options, "adopt()");
        const name = unwrap(native.detachedName(text));
        const adopting = this.#handles.get(name, [...named, ["adopt", text]]);
        return await this.#createLock(name, named, options).adopt(adopting);
    }

    /**
     * Combines locks that are acquired together: all of them, or none. Callers can't deadlock, in whatever order they list the
     * locks. Nothing is sent to the server until they are acquired.
     *
     * @param locks 1 to 10,000 different locks, also of other clients. A name stands for this client's lock with the default options.
     *   `new Set(names)` removes duplicates.
     * @throws {InvalidArgumentError} A lock is named twice, or there are no locks, or too many.
     */
    lockAll(locks: Iterable<Lock | string>): Locks;
    lockAll(locks: Iterable<Lock | string>, options?: unknown, work?: unknown): Locks {
        refuseWork(work ?? options, "lockAll()");
        return new Locks(locks, (name) => {
            if (typeof options === "object" && options !== null) {
                throw new InvalidArgumentError(
                    "lockAll() takes no options; give those of a lock to client.lock(name, options), and a timeout to acquire() or using()",
                );
            }
            return this.lock(name);
        });
    }

    /**
     * Creates a leader election. One candidate leads at a time: the holder of the lock with this name.
     *
     * @param name The name of the lock that the leader holds.
     * @param options The candidate's label, and how soon a dead leader is replaced.
     * @throws {InvalidArgumentError} The name or an option can't be used.
     */
    election(name: string, options: ElectionOptions = {}): Election {
        checkElection(options);
        checkName(name);
        return new Election(this.#createLock(name, [...namedOptions(options), ["campaign", 1]], options));
    }

    /**
     * Runs a job on only one of many hosts, once for each tick.
     *
     * Every host may call this method, at any time. One runs the job, and the others wait until the job is done. If that host dies, or
     * the job throws, the next host runs it.
     *
     * @example
     * ```ts
     * import { connect } from "fencelock";
     *
     * await using client = await connect();
     * const writeReport = async () => console.log("writing"); // prints: writing
     *
     * console.log(await client.once("report", "2026-12-17T02:00", writeReport)); // prints: true
     * console.log(await client.once("report", "2026-12-17T02:00", writeReport)); // prints: false
     * ```
     *
     * @param name The job's name.
     * @param tick A text that is the same on all hosts, such as the planned time of the run.
     * @param options How long to wait for the host that runs the job, and how long a finished job is remembered.
     * @param job A function that gets the lease of this run.
     * @returns Whether the job ran here.
     * @throws {AcquireTimeoutError} The timeout passed while another host was running the job.
     * @throws {LockLostError} The lease was lost while the job ran. Another host may run it again.
     * @throws The errors of {@link Lock.acquire} and of the job.
     */
    once(name: string, tick: string, options: OnceOptions, job: Body<unknown>): Promise<boolean>;
    /** Runs a job on only one of many hosts, once for each tick, with the default options. */
    once(name: string, tick: string, job: Body<unknown>): Promise<boolean>;
    async once(name: string, tick: string, ...given: [OnceOptions, Body<unknown>] | [Body<unknown>]): Promise<boolean> {
        const [options, job] = given.length === 2 ? given : [{}, given[0]];
        checkJob(job, "once", "name, tick");
        checkOnce(options);
        checkText(tick, "the tick");
        const { ttl, label, group, keep, ...waiting } = options;
        return runOnce(this.lock(name, { ttl, label, group }).once(tick, keep), waiting, job);
    }

    /**
     * Runs a periodic job if it is due, and no other host is running it.
     *
     * This starts no timer: call it on each host at its start and then once in each period, or at a fixed hour.
     *
     * The job then runs once in each period, and runs never
     * overlap. A caller may come up to half a period early, so timers that jitter by less than that skip no tick. Missed periods are
     * not made up. If the job throws, or its host dies, the next caller runs it.
     *
     * @example
     * ```ts
     * import { connect } from "fencelock";
     *
     * await using client = await connect();
     * const cleanUp = async () => console.log("cleaning"); // prints: cleaning
     *
     * console.log(await client.every("cleanup", 600_000, cleanUp)); // prints: true
     * console.log(await client.every("cleanup", 600_000, cleanUp)); // prints: false
     * ```
     *
     * @param name The job's name, which is also that of its lock.
     * @param period The ms from one run to the next: 1 s to 366 days, on Kubernetes 5 s or more.
     * @param options The options of the job's lock.
     * @param job A function that gets the lease of this run.
     * @returns Whether the job ran here. False comes at once, if the job is not due or runs elsewhere. In a server's recovery
     *   pause, a job that is due first waits for the pause's end.
     * @throws {UnavailableError} The server can't be reached. With `ambiguous`, the job may have run.
     * @throws {LockLostError} The lease was lost while the job ran. Another host may run it again.
     * @throws {UnsupportedError} The locks are on ZooKeeper.
     * @throws The errors of {@link Lock.tryAcquire} and of the job.
     */
    every(name: string, period: number, options: EveryOptions, job: Body<unknown>): Promise<boolean>;
    /** Runs a periodic job if it is due, with the default options. */
    every(name: string, period: number, job: Body<unknown>): Promise<boolean>;
    async every(
        name: string,
        period: number,
        ...given: [EveryOptions, Body<unknown>] | [Body<unknown>]
    ): Promise<boolean> {
        const [options, job] = given.length === 2 ? given : [{}, given[0]];
        checkJob(job, "every", "name, 60_000");
        checkText(name, "the name");
        const handle = this.#handles.get(name, periodicOptions(period, options));
        const { signal, ...ofLock } = options;
        return await runIfDue(Lock.of(handle, name, this, ofLock), job, signal);
    }

    /**
     * Returns the holders of a lock and the number of its waiters, without changing the lock.
     *
     * Await it before your next call on that lock: it can overtake other calls, or be overtaken.
     *
     * @throws {InvalidArgumentError} The name can't be used.
     * @throws {UnavailableError} The server can't be reached.
     * @throws {DeniedError} The server refused the password or a command.
     * @throws {ClosedError} The client was closed.
     * @throws {BackendError} The server answered with an error.
     */
    async inspect(name: string): Promise<Inspection> {
        checkText(name, "the name");
        return toInspection(await outcome<InspectionParts>(this.#native.beginInspect(name)));
    }

    /**
     * Returns the locks that any client holds or waits for, sorted by name.
     *
     * Await it before your next call on one of those locks: it can overtake other calls, or be overtaken.
     *
     * On Redis it scans all keys in small steps, whatever the pattern. It omits locks that only other libraries use,
     * and markers of finished jobs unless the pattern ends with `:done`.
     *
     * @param pattern Is compared with names without the client's prefix. `*` stands for any text, `?` for one
     *   character, and nothing else is special. Default: all names.
     * @throws The errors of `inspect`, also if Redis refuses `SCAN`.
     */
    async list(pattern = "*", options: ListOptions = {}): Promise<Inspection[]> {
        checkList(pattern, options);
        const locks = await outcome<InspectionParts[]>(this.#native.beginList(pattern, options.limit ?? 1000));
        return locks.map(toInspection);
    }

    /**
     * Waits until a lock has another first holder, and returns it; `null` if the lock has become free.
     *
     * @param known The ID of the last holder, or empty for a free lock. Without it, the call returns the present state.
     * @internal
     */
    async awaitChange(name: string, known?: string, signal?: AbortSignal): Promise<Holder | null> {
        const number = this.#native.beginAwaitChange(name, known);
        const { holders } = await (signal
            ? abortableOutcome<InspectionParts>(number, signal)
            : outcome<InspectionParts>(number));
        return holders[0] === undefined ? null : toHolder(holders[0]);
    }

    /**
     * Takes a lock away from its holder, and hands it to the first waiter.
     *
     * Await it before your next call on that lock. It can overtake other calls, or be overtaken, and could then free the lease
     * that you acquire next.
     *
     * Use it when a holder hangs, and to test the handling of a lost lease. The holder loses its lease at once, with the reason
     * `refused`, but its work continues. Only a check of the fencing token rejects its late writes.
     *
     * @returns Whether the lock was held. A client of another library counts as a holder.
     * @throws {InvalidArgumentError} The name can't be used.
     * @throws {UnavailableError} The server can't be reached. If the error is `ambiguous`, the holder may have lost the lock.
     *   Inspect the lock before you call again: otherwise the next holder loses it, too.
     * @throws {DeniedError} The server refused the password or a command.
     * @throws {ClosedError} The client was closed.
     * @throws {BackendError} The server answered with an error.
     */
    async forceRelease(name: string): Promise<boolean> {
        checkText(name, "the name");
        return await outcome<boolean>(this.#native.beginForceRelease(name));
    }

    /**
     * Acts on a lock if this token holds it. The call can't be cancelled.
     *
     * @param time The expiry in ms, for the actions that set one.
     * @param outage For how many ms the request is retried while the server is unreachable.
     * @returns For how many ms from the start of the call the lock is certainly held; `false` if the token does not hold it.
     * @internal
     */
    tokenAction(
        name: string,
        token: string,
        action: TokenAction,
        time: number,
        outage: number,
    ): Promise<number | false> {
        checkText(name, "the name");
        const number = this.#native.beginTokenAction(name, Buffer.from(token), action, time, outage);
        flushRequests();
        return this.keepConnected(() => outcome(number));
    }

    /**
     * Deletes a probe, the test key that the program's Redis client has written. Returns whether the key was there, which shows
     * that both clients use the same keys.
     *
     * @internal
     */
    async deleteProbe({ key, token }: Probe): Promise<boolean> {
        return (await this.tokenAction(key, token, TokenAction.RELEASE, 0, 0)) !== false;
    }

    /** Whether another client has the same server, database and prefix, whatever its login is. @internal */
    hasKeysOf(other: Client): boolean {
        return this === other || (this.server === other.server && this.prefix === other.prefix);
    }

    /**
     * Like `tokenAction` for several locks, each with the token at its index. All of them get a new expiry, or none.
     *
     * @internal
     */
    tokenSetAction(
        names: string[],
        tokens: string[],
        action: TokenAction,
        time: number,
        outage: number,
    ): Promise<HeldParts> {
        checkNames(names);
        const number = this.#native.beginTokenSetAction(names, tokens, action, time, outage);
        flushRequests();
        return this.keepConnected(() => outcome(number));
    }

    /**
     * Ends every wait, releases every lease and closes the connections. Waits end with `ClosedError`, and leases are lost with the
     * reason `closed`. After the grace period, the call gives up once the server has confirmed no release for about 1 s.
     *
     * During the grace period, running work may finish: no new lock is acquired, and leases are renewed until they are released or
     * the period ends. A second call can only shorten the period.
     *
     * @example
     * ```ts
     * import { connect } from "fencelock";
     *
     * const client = await connect();
     * process.once("SIGTERM", () => client.close({ grace: 20_000 }));
     * ```
     *
     * @param options The grace period (ms; default 0).
     * @throws {InvalidArgumentError} An option can't be used.
     */
    async close(options: CloseOptions = {}): Promise<void> {
        checkClose(options);
        await outcome(this.#native.beginClose(options.grace ?? 0));
        clientsOfForgottenLeases.delete(this);
    }

    /** Closes the client at the end of an `await using` scope. */
    async [Symbol.asyncDispose](): Promise<void> {
        await this.close();
    }

    /** Formats the client for `console.log`: the server's URL, without the password. */
    [Symbol.for("nodejs.util.inspect.custom")](): string {
        return `Client { ${this.server} }`;
    }
}

function checkNames(names: readonly string[]): void {
    for (const name of names) {
        checkText(name, "the name");
    }
}

function toInspection({ name, holders: parts, waiters }: InspectionParts): Inspection {
    const holders = parts.map(toHolder);
    return { name, holders, holder: holders[0] ?? null, waiters };
}
