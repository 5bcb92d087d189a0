/**
 * Makes sure that a drop-in locks in the same *place* as its Redis client: the same server, database and prefix. The client's
 * settings name that place, but a selected database, a wrapper or a proxy can lead the client elsewhere. A process with the
 * replaced library and one with the drop-in could then both hold a lock. So the Redis client writes a *probe*, a short-lived
 * test key, and the acquire is refused unless fencelock finds that key.
 *
 * The check precedes the first acquire, and the first after a change of the settings. It precedes each acquire if the client has a
 * wrapper, or has sent a `SELECT`: such a client can switch databases without fencelock noticing.
 */

import type { Client } from "../api/client.js";
import type { Lease } from "../api/lease.js";
import { untilAborted } from "../base/abort.js";
import { DeniedError, InvalidArgumentError, UnavailableError } from "../base/error.js";
import { quoted } from "../base/text.js";
import { isKnownRedisClient, type RedisClient, readRedisClient, type UntypedFields } from "../redis/clients.js";
import { databaseAdvice } from "../redis/databases.js";
import { askForDatabase, isProbeGone, type Probe, probeBeside, writeProbe } from "../redis/probes.js";
import { evadesWatch, type Session, sessionOf } from "../redis/sessions.js";
import { type AnyClient, lockingClient, unwrapClient } from "./clients.js";
import { handleOf, releaseAll } from "./common.js";
import { type Caller, findWrappedMethod, writeThroughWrapper } from "./wrappers.js";

/** What a drop-in is about to acquire. @internal */
export interface Wanted {
    /** The client that the program has given. */
    readonly given: AnyClient;
    /** The fencelock client that will take the lock, as `lockingClient` returns it. */
    readonly client: Client;
    readonly caller: Caller;
    /** The name of the first lock. */
    readonly name: string | undefined;
    /** A database that replaces that of a Redis client. */
    readonly database?: number | undefined;
    /** Ends the wait for the Redis client's reply. */
    readonly signal: AbortSignal | undefined;
}

type Check = Wanted & { readonly name: string; readonly redis: RedisClient & UntypedFields; readonly place: Place };

/** What is known about one Redis client. */
interface Place {
    readonly session: Session;
    /** The fencelock client that found this Redis client's keys in the last successful check. */
    passed?: Client;
    /** The connecting that the first check has begun. */
    opened?: Promise<void>;
    /** The last check that is still running. */
    running?: { readonly client: Client; readonly socket: unknown; readonly result: Promise<void> } | undefined;
}

/** The reply to a command that has joined a transaction. */
const QUEUED = "QUEUED";
/** The errors by which an ACL or a proxy forbids a probe. */
const FORBIDDEN = /NOPERM|unknown command|can't access|can't run this command/;

const places = new WeakMap<object, Place>();

function placeOf(redis: RedisClient): Place {
    return places.getOrInsertComputed(redis, () => ({ session: sessionOf(redis) }));
}

function describeCheck(wanted: Wanted): Check | undefined {
    const { given, client, caller, name, database, signal } = wanted;
    const redis = unwrapClient(given);
    return isKnownRedisClient(redis) && name !== undefined
        ? { given, client, caller, name, database, signal, redis, place: placeOf(redis) }
        : undefined;
}

/**
 * Checks that the Redis client and fencelock use the same keys. If no check is due, it returns `undefined` instead of a
 * promise: a needless `await` would let later calls overtake the caller.
 *
 * @throws {InvalidArgumentError} The client's keys are not where its settings say.
 * @throws {UnavailableError} The client could not send the probe.
 * @internal
 */
export function checkPlace(wanted: Wanted): Promise<void> | undefined {
    const check = describeCheck(wanted);
    return check && checkIfDue(check);
}

/**
 * Runs an acquire, unless the program's client would lock elsewhere.
 *
 * @throws The errors of {@link checkPlace} and of the acquire.
 * @internal
 */
export function acquireInPlace(wanted: Wanted, acquire: () => Promise<Lease[]>): Promise<Lease[]> {
    return wanted.client.keepConnected(() => checkAndAcquire(wanted, acquire));
}

async function checkAndAcquire(wanted: Wanted, acquire: () => Promise<Lease[]>): Promise<Lease[]> {
    const check = describeCheck(wanted);
    if (check === undefined) {
        return await acquire();
    }
    const { selections } = check.place.session;
    let isUnchecked = false;
    const before = checkIfDue(check);
    if (before !== undefined) {
        try {
            await before;
        } catch (error) {
            if (!(error instanceof UnavailableError)) {
                throw error;
            }
            // The check has met an outage. Let the engine wait that out or report it, and repeat the check after the grant.
            isUnchecked = true;
        }
    }
    const leases = await acquire();
    const hasWaited = leases.some((lease) => lease.waited > 0);
    if (isUnchecked || (hasWaited && (selections !== check.place.session.selections || !hasSameSettings(check)))) {
        await checkLeases(check, leases);
    }
    return leases;
}

function hasSameSettings({ client, given, database }: Check): boolean {
    return client.hasKeysOf(lockingClient(given, database));
}

/** Checks the place after the grant. The leases are released if the check fails, or if they have expired meanwhile. */
async function checkLeases(check: Check, leases: Lease[]): Promise<void> {
    try {
        if (!hasSameSettings(check)) {
            throw retryableError(check, "has changed its server or database during the wait");
        }
        await checkIfDue(check);
        if (!handleOf(leases)?.isHeld()) {
            throw retryableError(check, "has answered the check of its keys only after the lock had expired");
        }
    } catch (error) {
        await releaseAll(leases).catch(() => undefined);
        throw error;
    }
}

function checkIfDue(check: Check): Promise<void> | undefined {
    const { client, redis, place, signal } = check;
    const wrapped = findWrappedMethod(check.given, check.caller);
    const hasSign = wrapped !== undefined || hasSelected(check) || evadesWatch(redis, place.session);
    // A client of node-redis that is not open refuses all commands, and has selected nothing.
    if ((!hasSign && place.passed?.hasKeysOf(client)) || redis.isOpen === false || signal?.aborted) {
        return undefined;
    }
    // Ignore a check that began on an earlier socket. It may never end, as ioredis can drop the commands of a broken connection
    // without an error.
    let running = place.running?.socket === redis.stream ? place.running : undefined;
    if (hasSign || running?.client !== client) {
        // Waiting for the previous check keeps acquires in the order of their calls.
        const previous = running?.result.catch(() => undefined);
        const result = compareKeys(check, wrapped).finally(async () => {
            await previous;
            place.running = place.running?.result === result ? undefined : place.running;
        });
        running = { client, socket: redis.stream, result };
        place.running = running;
    }
    return untilAborted(running.result, signal);
}

function hasSelected({ place, database }: Check): boolean {
    return place.session.selections > 0 && database === undefined;
}

async function compareKeys(check: Check, wrapped: string | undefined): Promise<void> {
    const { client, place } = check;
    // Connect while the Redis client writes. `deleteProbe` reports a failure.
    place.opened ??= client.open().catch(() => undefined);
    const probes = await writeProbes(check, wrapped);
    const found = await Promise.all(
        probes.map((probe) =>
            client.deleteProbe(probe).catch((error) => {
                // An ACL may allow the probe's key, but not the queue keys that fencelock's script also uses. The result is
                // then `undefined`, which proves nothing.
                if (!(error instanceof DeniedError)) {
                    throw error;
                }
            }),
        ),
    );
    if (found.includes(false)) {
        if (wrapped === undefined && (await isProbeGone(check.redis, probes[0] as Probe, check.database))) {
            // The probe has vanished for the Redis client too, as by eviction, so it proves nothing. `place.passed` is not set,
            // so the next acquire checks again.
            return await compareDatabases(check);
        }
        const prefixAdvice = "if it adds a prefix, give the drop-in `await connect(url, { prefix })`";
        const what =
            wrapped === undefined
                ? `does not write its keys to ${client.server}, which its settings name`
                : `has its own ${wrapped}(), and does not write the keys that it is given to ${client.server}`;
        throw refusal(check, `${what}; ${databaseAdvice()}, or ${prefixAdvice}`);
    }
    if (!found.includes(true)) {
        await compareDatabases(check);
    }
    if (wrapped === undefined) {
        place.passed = client;
    }
}

/** Returns the probes that the client has written: none if it is mocked, or may not write them. */
async function writeProbes(check: Check, wrapped: string | undefined): Promise<Probe[]> {
    const { given, caller, redis, name, database } = check;
    const probes: Probe[] = [];
    for (const command of wrapped === undefined ? (["eval"] as const) : caller.commands) {
        const probe = probeBeside(name);
        let reply: string;
        try {
            reply = String(
                await (wrapped === undefined
                    ? writeProbe(redis, probe, database)
                    : writeThroughWrapper(given, caller, command, probe, database)),
            );
        } catch (error) {
            // A wrapper's `evalsha` may know only the program's own scripts.
            if (command === "evalsha" || FORBIDDEN.test(String(error))) {
                continue;
            }
            // The client's error is not passed on as the cause, as ioredis attaches a failed login's password to it.
            throw wrapped !== undefined && error instanceof TypeError
                ? refusal(
                      check,
                      `has its own ${wrapped}(), which fails (${error}); give \`await connect(url)\` instead`,
                  )
                : retryableError(check, `could not send the check of its keys (${error})`);
        }
        if (reply === QUEUED) {
            throw retryableError(check, "has an open transaction, which prevents the check of its keys");
        }
        // A reply other than the token comes from a mock, which has written nothing. But a wrapper may alter a real reply, so
        // its probe always counts.
        if (reply === probe.token || wrapped !== undefined) {
            probes.push(probe);
        }
    }
    return probes;
}

/**
 * Accepts a client that can't be checked by a probe, unless the server or an earlier `SELECT` shows that it uses another database
 * than its settings name.
 */
async function compareDatabases(check: Check): Promise<void> {
    const { redis, database } = check;
    const reported = database === undefined ? await askForDatabase(redis).catch(() => undefined) : undefined;
    if (reported === undefined ? hasSelected(check) : reported !== Number(readRedisClient(redis).db ?? 0)) {
        throw refusal(check, `has selected a database that its settings don't name; ${databaseAdvice(reported)}`);
    }
}

function refusal({ name }: Check, what: string): InvalidArgumentError {
    return new InvalidArgumentError(`lock ${quoted(name)}: the Redis client ${what}`, { lock: name });
}

function retryableError({ name }: Check, what: string): UnavailableError {
    const message = `lock ${quoted(name)}: the Redis client ${what}; try again`;
    return new UnavailableError(message, { lock: name, retryable: true });
}
