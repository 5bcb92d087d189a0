/** The option types, and their validation. */

import { InvalidArgumentError } from "../base/error.js";
import { isBytes } from "../base/globals.js";
import { quoted } from "../base/text.js";
import { type CredentialsFunction, registerCredentials } from "../engine/credentials.js";
import type { ConnectParts } from "../native.js";
import { isRedisClient } from "../redis/clients.js";

/** Certificates or a key in PEM: a file's path, or the text. */
export type Pem = string | Uint8Array;

/** How a client connects. */
export interface ConnectOptions {
    /** The prefix of every lock's key. Clients with different prefixes don't exclude each other. Default none. */
    prefix?: string | undefined;
    /** How many ms connecting may take. Default 5000. */
    connectTimeout?: number | undefined;
    /** How many ms the server may take to respond. Default 5000. */
    responseTimeout?: number | undefined;
    /**
     * For how many ms Redis grants no lock after a restart or a fail-over, so that holders can restore their leases: 1000 to
     * 3,600,000, or 0 for no pause. No TTL may be longer. `connect` fails with `InvalidArgumentError` for any other value, if the
     * URL's `recovery_pause` differs, and for a pause on another store. Default: about 1 s, which limits no TTL.
     */
    recoveryPause?: number | undefined;
    /**
     * Whether to take locks on a Redis that reports that it can't keep them, such as one with the eviction policy `allkeys-lru`.
     * Two clients can then hold one lock. Default false: `connect` and each acquire fail with `UnsupportedError`.
     */
    dangerAcceptUnsafeServer?: boolean | undefined;
    /**
     * The CA certificates to trust instead of the system's: a file's path, or PEM. TLS options need a `rediss://`,
     * `postgres://`, `kubernetes://` or `zookeeper+tls://` URL, and are refused with others. The URL can also have
     * each of them (as `tls_ca` and so on).
     */
    tlsCa?: Pem | undefined;
    /** The client certificate with its chain. It needs `tlsKey`. */
    tlsCert?: Pem | undefined;
    /** The certificate's private key, not encrypted. */
    tlsKey?: Pem | undefined;
    /** The name that the server's certificate must be for. Default: the URL's host. */
    tlsServerName?: string | undefined;
    /** The oldest version of TLS to accept. Default `"1.2"`. */
    tlsMinVersion?: "1.2" | "1.3" | undefined;
    /**
     * Whether to accept any certificate. An attacker on the network can then read the password and grant locks, so use it only
     * for experiments. Default false.
     */
    dangerAcceptInvalidCerts?: boolean | undefined;
    /**
     * Whether to connect only when a lock is first used. Use it for a client that is created at import time, when the server may
     * not be up. The URL and the options are still checked at once. Default false.
     */
    lazy?: boolean | undefined;
    /**
     * A function that returns `{ username, password }` for Redis or PostgreSQL, or a promise of it: for passwords that rotate, and
     * for access tokens. It is called before new connections are opened, so let it cache a token. If it fails, takes more than 500 ms
     * or the event loop is blocked, its last result is used. Default: the URL's login.
     */
    credentials?: CredentialsFunction | undefined;
}

/** How a lock is held. */
export interface LockOptions {
    /**
     * How many ms a lease lasts without renewal, and so how long a crashed holder blocks others: 50 to 3,600,000, without
     * `renew` to 86,400,000. Default 10,000, on Kubernetes 30,000.
     */
    ttl?: number | undefined;
    /**
     * Whether the lease is renewed in the background, at each third of its TTL. Without renewal, the lease ends after its
     * TTL. Default true.
     */
    renew?: boolean | undefined;
    /** The longest time in ms that a lease is held. Then it is lost, with the reason `max_hold`. Default: no limit. */
    maxHold?: number | undefined;
    /** A description of the holder that `inspect` returns, at most 128 bytes. Default, also if empty: host and process id. */
    label?: string | undefined;
    /**
     * The kind of lock in measurements and spans, such as `"orders"` for all locks `order-…`: 1 to 64 bytes. Leave ids out, as groups
     * after the first 100 count as `other`. Default `"default"`.
     */
    group?: string | undefined;
    /**
     * How many replicas of a Redis must have the lock before it is granted. With fewer, the lock is released, and the error
     * says how many had it. Renewals need as many replicas. Default 0.
     */
    minReplicas?: number | undefined;
    /**
     * Whether others may hold the lock too if they also set `shared`: a read-write lock. Without `shared`, one writer holds
     * it alone. Default false.
     */
    shared?: boolean | undefined;
    /**
     * How many may hold the lock at a time, 1 to 1024: a semaphore. `lease.slot` is a holder's slot. By default, one client
     * holds the lock alone.
     */
    slots?: number | undefined;
    /**
     * How many ms this client may keep the lock for its own tasks while another client waits: 1 to 1000, such as 20. The
     * next task gets the lock in microseconds. By default, each release goes to the server.
     */
    linger?: number | undefined;
    /**
     * Whether the end of a `using` waits for the server's response. Without that wait, a section takes one round trip instead of two.
     * A loss that only the response reveals is then logged, not thrown. `release()` always waits. Default true.
     */
    confirmRelease?: boolean | undefined;
    /**
     * Whether an acquire without a timeout keeps waiting through an outage of any length. Default false: it fails after 30 s
     * without the server.
     */
    outlastOutage?: boolean | undefined;
}

/** How to wait for a lock. */
export interface AcquireOptions {
    /**
     * The longest wait in ms; 0 makes one attempt. By default, only an outage of the server ends the wait, after 30 s.
     * A recovery pause of Redis can add up to 1.2 s, once.
     */
    timeout?: number | undefined;
    /** A signal that cancels the wait. The promise rejects with the signal's reason, and the call leaves the queue. */
    signal?: AbortSignal | undefined;
}

/** Options of `Client.once`. */
export interface OnceOptions extends AcquireOptions {
    /** How many ms a crashed host keeps the others from running the job. Default 10,000, on Kubernetes 30,000. */
    ttl?: number | undefined;
    /** A description of the running host that `inspect` returns. Default: host and process id. */
    label?: string | undefined;
    /** The kind of lock in measurements and spans, as in {@link LockOptions.group}. Default `"default"`. */
    group?: string | undefined;
    /** How many ms a finished job is remembered, counted from its start. Default 7 days. */
    keep?: number | undefined;
}

/** Options of `Client.list`. */
export interface ListOptions {
    /** How many locks to return at most. Default 1,000. */
    limit?: number | undefined;
}

/** Options of `Client.every`. */
export interface EveryOptions extends Pick<OnceOptions, "ttl" | "label" | "group"> {
    /** After how many ms a run loses its lease, so that one that hangs does not stop the job for good. Default: no limit. */
    maxHold?: number | undefined;
    /** Cancels the call until its job starts, such as while it waits for a recovery pause. It then rejects as `acquire` does. */
    signal?: AbortSignal | undefined;
}

/** How to campaign in an election. */
export interface ElectionOptions {
    /** A description of this candidate that `leader()` returns, such as its address. Default: host and process id. */
    label?: string | undefined;
    /** The kind of lock in measurements and spans, as in {@link LockOptions.group}. Default `"default"`. */
    group?: string | undefined;
    /** How many ms pass before a dead leader is replaced. Default 10,000, on Kubernetes 30,000. */
    ttl?: number | undefined;
    /** Whether a campaign without a timeout keeps waiting through an outage, as in {@link LockOptions.outlastOutage}. Default false. */
    outlastOutage?: boolean | undefined;
}

/** Options of `Election.watch`. */
export interface WatchOptions {
    /** A signal that ends the watch. The iteration then throws the signal's reason. */
    signal?: AbortSignal | undefined;
}

/** Options of `Lease.detach`. */
export interface DetachOptions {
    /** For how many ms the lock stays taken without an adopter: 50 to 86,400,000. The lease's TTL is the default and the minimum. */
    keep?: number | undefined;
}

/** Options of `fenced`. */
export interface FencedOptions {
    /**
     * A key beside the data that keeps the greatest fencing token, and never expires. The commands then run unless a greater token
     * has used it, so the lock may be in any store. Reads must be fenced, too. By default, Redis checks the lock itself.
     */
    mark?: string | Uint8Array | undefined;
}

/** What `fenced` needs in a process without the lease. */
export interface FencedTarget extends FencedOptions {
    /** The lock's name, including the prefix of the holder's client. */
    name: string;
    /** The lease's fencing token. */
    fence: number;
}

/** Options of `Lock.tryAcquire`. */
export interface TryAcquireOptions {
    /** How many ms the server may take to respond. The client's `responseTimeout` is the default and the maximum. */
    within?: number | undefined;
}

/** How to close a client. */
export interface CloseOptions {
    /** How many ms running work may continue. Leases are renewed until they are released or this time has passed. Default 0. */
    grace?: number | undefined;
}

type OptionValidator = (value: unknown, what: string) => void;

const CONNECT_VALIDATORS: Record<keyof ConnectOptions, OptionValidator> = {
    connectTimeout: checkMs,
    prefix: checkText,
    responseTimeout: checkMs,
    recoveryPause: checkMs,
    dangerAcceptUnsafeServer: checkBoolean,
    tlsCa: checkPem,
    tlsCert: checkPem,
    tlsKey: checkPem,
    tlsServerName: checkText,
    tlsMinVersion: checkText,
    dangerAcceptInvalidCerts: checkBoolean,
    lazy: checkBoolean,
    credentials: checkCredentialsFunction,
};

const LOCK_VALIDATORS: Record<keyof LockOptions, OptionValidator> = {
    ttl: checkMs,
    renew: checkBoolean,
    maxHold: checkLimit,
    label: checkText,
    minReplicas: checkInteger,
    shared: checkBoolean,
    slots: (value, what) => checkInteger(value, what, 1),
    linger: checkMs,
    confirmRelease: checkBoolean,
    group: checkText,
    outlastOutage: checkBoolean,
};

const ACQUIRE_VALIDATORS: Record<keyof AcquireOptions, OptionValidator> = { timeout: checkLimit, signal: checkSignal };

const ONCE_VALIDATORS: Record<keyof OnceOptions, OptionValidator> = {
    ...ACQUIRE_VALIDATORS,
    ttl: checkMs,
    label: checkText,
    group: checkText,
    keep: checkMs,
};

const EVERY_VALIDATORS: Record<keyof EveryOptions, OptionValidator> = {
    ttl: checkMs,
    label: checkText,
    group: checkText,
    maxHold: checkMs,
    signal: checkSignal,
};

const ELECTION_VALIDATORS: Record<keyof ElectionOptions, OptionValidator> = {
    ttl: checkMs,
    label: checkText,
    group: checkText,
    outlastOutage: checkBoolean,
};

const WATCH_VALIDATORS: Record<keyof WatchOptions, OptionValidator> = { signal: checkSignal };

const DETACH_VALIDATORS: Record<keyof DetachOptions, OptionValidator> = { keep: checkMs };

const FENCED_VALIDATORS: Record<keyof FencedOptions, OptionValidator> = { mark: checkBytes };

const FENCED_TARGET_VALIDATORS: Record<keyof FencedTarget, OptionValidator> = {
    name: checkText,
    fence: checkFence,
    ...FENCED_VALIDATORS,
};

const TRY_ACQUIRE_VALIDATORS: Record<keyof TryAcquireOptions, OptionValidator> = { within: checkMs };

const CLOSE_VALIDATORS: Record<keyof CloseOptions, OptionValidator> = { grace: checkMs };

const INSTRUMENTATION = {
    meterProvider: providerCheck("getMeter"),
    tracerProvider: providerCheck("getTracer"),
    enabled: checkBoolean,
};

/** Describes a wrong value for an error message. Only numbers are shown, as other values may be secret. */
function describeValue(value: unknown): string {
    const kind = value === null ? "null" : typeof value;
    return typeof value === "number" ? String(value) : `of type ${kind}`;
}

function throwInvalid(message: string): never {
    throw new InvalidArgumentError(message);
}

/** Refuses a Redis client that is passed where other lock libraries take it, and says where it belongs. */
function refuseRedisClient(value: unknown): void {
    if (isRedisClient(value)) {
        throwInvalid(
            "a client of ioredis or redis is in the wrong place; write connect(redis), or new DistributedLock(name, { client: redis })",
        );
    }
}

/** Throws unless the value is a well-formed string. @internal */
export function checkText(value: unknown, what: string): asserts value is string {
    if (typeof value !== "string") {
        refuseRedisClient(value);
        throwInvalid(`${what} is ${describeValue(value)}; give a string`);
    }
    // Two names with different lone surrogates would become the same text in UTF-8.
    if (!value.isWellFormed()) {
        throwInvalid(`${what} has lone surrogates; give a text that UTF-8 can write`);
    }
}

/** Refuses a function that the call would never run. Other lock libraries take the work or a callback there. @internal */
export function refuseWork(value: unknown, where: string): void {
    if (typeof value === "function") {
        throw unrunWorkError(where);
    }
}

/** @internal */
export function unrunWorkError(where: string): InvalidArgumentError {
    return new InvalidArgumentError(
        `${where} runs no function; to run work under a lock, write client.lock(name).using(work)`,
    );
}

/** Like `checkText`, with advice for a list of names, as redlock takes. @internal */
export function checkName(value: unknown): asserts value is string {
    if (Array.isArray(value) && !value.some(isRedisClient)) {
        throwInvalid("the name is an array; give a string. For several locks, write client.lockAll(names)");
    }
    checkText(value, "the name");
}

/** Like `checkText`, with advice for a list of servers, as redlock takes. @internal */
export function checkUrl(value: unknown, what = "the URL"): asserts value is string {
    if (Array.isArray(value)) {
        throwInvalid(
            `${what} is an array; give one URL or one Redis client. Unlike Redlock, fencelock uses one server with replicas, not a ` +
                "majority of servers. The hosts of Sentinels or a cluster go into one URL, as in redis://h1:26379,h2:26379",
        );
    }
    checkText(value, what);
}

/** Throws unless the value is a finite, non-negative number of ms. @internal */
export function checkMs(value: unknown, what: string, withoutIt = "the default"): asserts value is number {
    if (typeof value !== "number") {
        throwInvalid(`${what} is ${describeValue(value)}; give ms as a number`);
    }
    if (!(value >= 0 && value < Number.POSITIVE_INFINITY)) {
        throwInvalid(`${what} is ${value}; give a finite, positive time in ms, or leave it out for ${withoutIt}`);
    }
}

/** Like `checkMs`, for an option whose default is no limit. @internal */
export function checkLimit(value: unknown, what: string): void {
    checkMs(value, what, "no limit");
}

function checkBoolean(value: unknown, what: string): void {
    if (typeof value !== "boolean") {
        throwInvalid(`${what} is ${describeValue(value)}; give true or false`);
    }
}

function checkInteger(value: unknown, what: string, least = 0): void {
    if (typeof value !== "number" || !Number.isInteger(value) || value < least || value >= 2 ** 32) {
        throwInvalid(`${what} is ${describeValue(value)}; give a whole number from ${least} on`);
    }
}

function checkPem(value: unknown, what: string): void {
    if (typeof value !== "string" && !isBytes(value)) {
        throwInvalid(`${what} is ${describeValue(value)}; give a path, or PEM as a string or Uint8Array`);
    }
}

/** Throws unless the value is a string or bytes. @internal */
export function checkBytes(value: unknown, what: string): void {
    if (typeof value !== "string" && !isBytes(value)) {
        throwInvalid(`${what} is ${describeValue(value)}; give a string or a Uint8Array`);
    }
}

function checkFence(value: unknown, what: string): void {
    if (!Number.isSafeInteger(value) || (value as number) < 1) {
        throwInvalid(`${what} is ${describeValue(value)}; give the fencing token of a lease, as a number`);
    }
}

function checkCredentialsFunction(value: unknown, what: string): void {
    if (typeof value !== "function") {
        throwInvalid(`${what} is ${describeValue(value)}; give a function that returns { username, password }`);
    }
}

function checkSignal(value: unknown, what: string): void {
    // Not `instanceof`: the DOM of a test framework has its own AbortSignal class.
    const { aborted, addEventListener } = (value ?? {}) as Partial<AbortSignal>;
    if (typeof aborted !== "boolean" || typeof addEventListener !== "function") {
        throwInvalid(`${what} is ${describeValue(value)}; give an AbortSignal`);
    }
}

function providerCheck(method: string): OptionValidator {
    return (value, what) => {
        if (typeof (value as Record<string, unknown> | null)?.[method] !== "function") {
            throwInvalid(
                `${what} has no ${method}(); give a provider of OpenTelemetry, or leave it out for the global one`,
            );
        }
    };
}

const NO_POLLING_HINT = "leave it out: waiters don't poll, as the server notifies the first one in the queue";
const RENEWAL_HINT = "leases are renewed in the background";
const URL_HINT = "the URL has it: redis://user:password@host:6379/0";

/** Hints for options that users bring along from redlock, redis-semaphore and Redis clients. */
const FOREIGN_OPTION_HINTS: Record<string, string> = {
    retryCount: "waiters don't poll: limit the wait by a timeout, or call tryAcquire() for one attempt",
    retryDelay: NO_POLLING_HINT,
    retryInterval: NO_POLLING_HINT,
    refreshInterval: RENEWAL_HINT,
    automaticExtensionThreshold: RENEWAL_HINT,
    onLockLost: "lease.signal aborts when the lease is lost",
    host: URL_HINT,
    port: URL_HINT,
    username: URL_HINT,
    password: URL_HINT,
    db: URL_HINT,
};

/** Validates the options of a function. An unknown option is refused, with a hint if it belongs to another library. @internal */
export function checkOptions(
    options: unknown,
    known: Record<string, OptionValidator>,
    where: string,
    hints: Record<string, string>,
): void {
    if (options === null || typeof options !== "object" || Array.isArray(options)) {
        // The first option of each function is a time in ms.
        const example = `{ ${Object.keys(known)[0]}: ${typeof options === "number" ? options : "…"} }`;
        throwInvalid(
            `the options of ${where} are ${describeValue(options)}; give them by name, such as ${example} (ms)`,
        );
    }
    refuseRedisClient(options);
    if ("aborted" in options) {
        throwInvalid(`the options of ${where} are an AbortSignal; give it by name: acquire({ signal })`);
    }
    for (const name of Object.keys(options)) {
        const value = (options as Record<string, unknown>)[name];
        const checkValue = Object.hasOwn(known, name) ? known[name] : undefined;
        if (checkValue === undefined) {
            const allHints = { ...FOREIGN_OPTION_HINTS, ...hints };
            const hint = Object.hasOwn(allHints, name) ? allHints[name] : `there are ${Object.keys(known).join(", ")}`;
            throwInvalid(`${where} has no option ${quoted(name)}; ${hint}`);
        }
        if (value !== undefined) {
            checkValue(value, name);
        }
    }
}

const TTL_HINT = "give ttl to client.lock() for how many ms a lease lasts";
const WAIT_HINT =
    "give ttl (ms) for how long a lease lasts, and acquire({ timeout }) for how many ms to wait for the lock";

/** @internal */
export function checkConnect(options: ConnectOptions): void {
    if (typeof options === "number") {
        throwInvalid(`connect() takes no port; ${URL_HINT}`);
    }
    checkOptions(options, CONNECT_VALIDATORS, "connect()", {
        ttl: TTL_HINT,
        timeout: "there are connectTimeout and responseTimeout",
        keyPrefix: "give prefix",
        tls: "there are tlsCa, tlsCert, tlsKey, tlsServerName, tlsMinVersion",
    });
}

/** @internal */
export function connectParts(options: ConnectOptions): ConnectParts {
    checkConnect(options);
    const { tlsCa, tlsCert, tlsKey, credentials, lazy: _, ...rest } = options;
    const source = credentials && registerCredentials(credentials);
    return { ...rest, ...encodePems({ tlsCa, tlsCert, tlsKey }), credentials: source } as ConnectParts;
}

/** Converts PEM text to bytes, as the engine takes every string for a path. */
function encodePems(given: Record<string, Pem | undefined>): Record<string, Pem | undefined> {
    const bytes = (value: Pem | undefined) =>
        typeof value === "string" && value.includes("-----BEGIN") ? Buffer.from(value) : value;
    return Object.fromEntries(Object.entries(given).map(([name, value]) => [name, bytes(value)]));
}

/** An option of a lock, by the engine's name. A flag is 0 or 1. @internal */
export type NamedOption = [name: string, value: number | string | Uint8Array];

/** Each option of a lock, with the engine's name for it: `maxHold` and `max_hold`. */
const ENGINE_NAMES = (Object.keys(LOCK_VALIDATORS) as (keyof LockOptions)[]).map((key) => ({
    key,
    name: key.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`),
}));

/** Validates the options of a lock, and lists those that are given. @internal */
export function namedOptions(options: LockOptions, where = "lock()"): NamedOption[] {
    checkOptions(options, LOCK_VALIDATORS, where, {
        timeout: WAIT_HINT,
        duration: WAIT_HINT,
        lockTimeout: WAIT_HINT,
        acquireTimeout: WAIT_HINT,
        signal: "give it to acquire({ signal })",
    });
    const named: NamedOption[] = [];
    for (const { key, name } of ENGINE_NAMES) {
        const value = options[key];
        if (value !== undefined) {
            named.push([name, typeof value === "boolean" ? Number(value) : value]);
        }
    }
    return named;
}

/** @internal */
export function checkAcquire(options: AcquireOptions, where = "acquire()"): void {
    checkOptions(options, ACQUIRE_VALIDATORS, where, { ttl: TTL_HINT });
}

/** @internal */
export function checkOnce(options: OnceOptions): void {
    checkOptions(options, ONCE_VALIDATORS, "once()", {});
}

/** Validates the arguments of `every`, and returns them as the engine's options. @internal */
export function periodicOptions(period: number, options: EveryOptions): NamedOption[] {
    if (typeof period !== "number" || !(period >= 0)) {
        throwInvalid(`the period is ${describeValue(period)}; give the ms from one run to the next, as a number`);
    }
    checkOptions(options, EVERY_VALIDATORS, "every()", { timeout: "it never waits for the lock" });
    const { signal: _signal, ...ofLock } = options;
    return [...namedOptions(ofLock), ["every", period]];
}

/** @internal */
export function checkElection(options: ElectionOptions): void {
    checkOptions(options, ELECTION_VALIDATORS, "election()", {});
}

/** @internal */
export function checkWatch(options: WatchOptions): void {
    if (typeof options !== "object" || options === null || "aborted" in options) {
        throwInvalid("watch() takes only a signal, by name: for await (const leader of election.watch({ signal }))");
    }
    checkOptions(options, WATCH_VALIDATORS, "watch()", {});
}

/** @internal */
export function checkList(pattern: string, options: ListOptions): void {
    checkText(pattern, "the pattern");
    if (typeof options !== "object" || options === null) {
        throwInvalid(`the options of list() are ${describeValue(options)}; give a limit by name: { limit }`);
    }
    checkOptions(options, { limit: checkInteger }, "list()", {});
}

/** @internal */
export function checkDetach(options: DetachOptions): void {
    checkOptions(options, DETACH_VALIDATORS, "detach()", {});
}

/** @internal */
export function checkFenced(options: FencedOptions): void {
    if (typeof options !== "object") {
        throwInvalid(`the options of fenced() are ${describeValue(options)}; give a mark by name: { mark }`);
    }
    checkOptions(options, FENCED_VALIDATORS, "fenced() with a lease", {});
}

/** Validates the arguments of `fenced` without a lease. Options after the target are refused, as their mark would be ignored. @internal */
export function checkFencedTarget(target: FencedTarget, options: FencedOptions | undefined): void {
    if (target?.name === undefined || target.fence === undefined || options !== undefined) {
        throwInvalid("write fenced(redis, lease, { mark }), or without a lease fenced(redis, { name, fence, mark })");
    }
    checkOptions(target, FENCED_TARGET_VALIDATORS, "fenced()", {});
}

/** Validates the second argument of `FencedFile.open` without a lease. @internal */
export function checkFileFence(holder: { fence: number }): void {
    if (holder?.fence === undefined) {
        throwInvalid("write FencedFile.open(path, lease), or without a lease FencedFile.open(path, { fence })");
    }
    checkOptions(holder, { fence: checkFence }, "FencedFile.open()", {});
}

/** @internal */
export function checkTryAcquire(options: TryAcquireOptions): void {
    checkOptions(options, TRY_ACQUIRE_VALIDATORS, "tryAcquire()", {
        timeout: "it does not wait for the lock; give within (ms) for how long the server may take to answer",
        ttl: TTL_HINT,
    });
}

/** @internal */
export function checkInstrumentation(options: unknown): void {
    if (typeof options !== "object" || options === null) {
        throwInvalid(
            `the options of FencelockInstrumentation are ${describeValue(options)}; give { meterProvider, tracerProvider }`,
        );
    }
    checkOptions(options, INSTRUMENTATION, "FencelockInstrumentation", {});
}

/** @internal */
export function checkClose(options: CloseOptions): void {
    checkOptions(options, CLOSE_VALIDATORS, "close()", {
        timeout: "give grace (ms) for how long running work may go on",
    });
}
