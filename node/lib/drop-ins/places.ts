/**
 * Keeps the place of a Redis client's locks: its server, its database and its prefix. The client's settings name that place, but a
 * selected database, a patched library or a proxy can lead the client elsewhere. Old and migrated processes would then hold a lock
 * together. So the first lock is read back through the client. Only if that fails does a probe look for the client's real place.
 *
 * A selected database belongs to one connection, and the client may leave it without a sign. So after a `SELECT`, a client is
 * checked at each acquire. So is a client whose `SELECT` would go unseen.
 */

import type { Client } from "../api/client.js";
import type { Lease } from "../api/lease.js";
import { clientInDatabase, clientOf } from "../api/shared-clients.js";
import { AcquireTimeoutError, InvalidArgumentError, UnavailableError } from "../base/error.js";
import { quoted } from "../base/text.js";
import { warn } from "../engine/log.js";
import { kindOf, type RedisClient, selectedDatabase, type UntypedFields } from "../redis/clients.js";
import {
    askForDatabase,
    inTime,
    OVERDUE,
    type Probe,
    probeBeside,
    readKey,
    replyTimeoutOf,
    writeProbe,
} from "../redis/probes.js";
import { evadesWatch, type Session, sessionOf } from "../redis/sessions.js";
import { releaseAll } from "./common.js";

/** How many checks may end without a result before a client's settings are trusted. */
const MAX_FAILED_CHECKS = 3;
/** How often one acquire follows its client: into a selected database, and out of it again. */
const MAX_MOVES = 2;
/** The beginning of a key's value while the lock has several holders. */
const SHARED_MARKER = "fl1-=:";
/** The reply to a command that has joined a transaction from before the client's watch. */
const QUEUED = "QUEUED";
const ADVICE = "the locks are taken there, so make sure that the old library's locks are there, too";

/** Acquires locks by a client. `waited` is how many ms of the caller's timeout a wait in another place has used. @internal */
export type Acquire = (client: Client, waited: number) => Promise<Lease[]>;

/** Passes on a reply of the Redis client. If that takes more than `timeout` ms, the check's callers go on without it. */
type AwaitReply = <T>(reply: Promise<T>, timeout?: number) => Promise<T>;

/** A lock that has just been taken, to be read through the Redis client. */
interface Taken {
    readonly lease: Lease;
    readonly taker: Client;
}

/** Where the drop-ins lock for one Redis client. @internal */
export class Place {
    /** The shared client that takes the locks. */
    client: Client;

    readonly #redis: RedisClient & UntypedFields;
    readonly #session: Session;
    /** The database that the program's lock options give in place of the client's. */
    readonly #database: number | undefined;
    /** The clients for the place that the settings name, and for the one before their change. */
    #named: Client;
    #former: Client | undefined;
    /** The database that the client has selected, if its settings don't show it. */
    #selected: number | undefined;
    #hasSelected = false;
    /** The session's count of selections at the last search; -1 if a search is due for another reason. */
    #searchedSelections = 0;
    #isProven = false;
    /** Whether the last probe was written to an unknown place. */
    #isUnknown = false;
    /** The running check, which simultaneous callers share. It resolves early, to `true`, if the Redis client is busy. */
    #check: Promise<boolean> | undefined;
    #isOverdue = false;
    #failedChecks = 0;
    #hasWarned = false;

    constructor(redis: RedisClient, database: number | undefined) {
        this.#redis = redis;
        this.#database = database;
        this.#named = clientOf(redis, database);
        this.client = this.#named;
        this.#session = sessionOf(redis);
        this.#doubtRecordedDatabase();
    }

    /** Whether no further check is needed. */
    get isSettled(): boolean {
        return this.#isProven && !this.#dependsOnConnection;
    }

    /** Follows a change of the address, the database or the login in the client's settings. */
    followSettings(): this {
        const named = clientOf(this.#redis, this.#database);
        if (named === this.#named) {
            return this;
        }
        if (!named.hasKeysOf(this.#named)) {
            this.#isProven = false;
            this.#isUnknown = false;
            this.#failedChecks = 0;
            this.#former = this.client;
            this.#selected = undefined;
            this.client = named;
            this.#doubtRecordedDatabase();
        } else if (this.#selected !== undefined) {
            this.client = clientInDatabase(this.#redis, this.#selected);
        } else if (this.client === this.#named) {
            this.client = named;
        }
        this.#named = named;
        return this;
    }

    /** ioredis records the argument of `select()` even if the server refuses it, so a search has to precede the next lock. */
    #doubtRecordedDatabase(): void {
        const recorded = kindOf(this.#redis) === "ioredis" ? selectedDatabase(this.#redis) : undefined;
        if (
            this.#database === undefined &&
            Number(recorded) > 0 &&
            Number(recorded) !== Number(this.#redis.options.db)
        ) {
            this.#searchedSelections = -1;
        }
    }

    /** Whether the client may have selected a database that only a check can find. */
    get mayHideDatabase(): boolean {
        return this.#hasSelection || (!this.isSettled && kindOf(this.#redis) === "node-redis");
    }

    get #hasSelection(): boolean {
        return this.#hasSelected || (this.#session.selections > 0 && this.#database === undefined);
    }

    /**
     * Whether the Redis client's next connection may lead to another place. That is so after `SELECT`, if one would go
     * unseen, and while it keeps a connection from before a change of its settings.
     */
    get #dependsOnConnection(): boolean {
        return this.#hasSelection || evadesWatch(this.#redis, this.#session) || !this.client.hasKeysOf(this.#named);
    }

    /** A client of node-redis that is not open refuses all commands, and a transaction would take the check's as its own. */
    get #canCheck(): boolean {
        return !this.isSettled && this.#redis.isOpen !== false && !this.#isInTransaction;
    }

    get #isInTransaction(): boolean {
        const { stream } = this.#redis;
        return stream !== undefined && this.#session.transactionSocket === stream;
    }

    /** The check of a wrapper proves the place as well, but it runs only once. */
    #isTrusted(isWrapped: boolean): boolean {
        return (this.#isProven || isWrapped) && !this.#dependsOnConnection;
    }

    /**
     * Runs an acquire, and makes sure that its leases are where the Redis client would lock.
     *
     * @param hasChosenToken Whether the program has chosen the key's value. The old library may hold the lock elsewhere with the
     *   same value, so a read would prove nothing.
     * @param isWrapped Whether the client has a wrapper, which has its own check.
     * @throws {InvalidArgumentError} The client's keys are in an unknown place.
     * @throws {UnavailableError} The client does not stay in one place.
     */
    async acquire(name: string, hasChosenToken: boolean, isWrapped: boolean, acquire: Acquire): Promise<Lease[]> {
        // Otherwise the check follows the acquire, as later calls would overtake an acquire that waits for it.
        if (this.#searchedSelections !== this.#session.selections && !this.#isTrusted(isWrapped)) {
            if (this.#isInTransaction) {
                this.#warnOnce(
                    `has an open transaction, which prevents the check that it uses ${this.client.server}; ${ADVICE}`,
                );
            }
            await this.locate(name);
        }
        let waited = 0;
        for (let moves = 0; moves <= MAX_MOVES; moves++) {
            // Another call's check may move the place during the attempt.
            const [taker, wasProven] = [this.client, this.#isProven];
            let leases: Lease[];
            try {
                leases = await acquire(taker, waited);
            } catch (error) {
                // In an unchecked place, the lock that is taken may not be the Redis client's.
                if (!(error instanceof AcquireTimeoutError) || wasProven || isWrapped) {
                    throw error;
                }
                await this.locate(name);
                if (taker.hasKeysOf(this.client)) {
                    throw error;
                }
                waited = Number.POSITIVE_INFINITY;
                continue;
            }
            const [lease] = leases;
            if (leases.some((one) => one.waited > 0)) {
                this.followSettings();
            }
            if (lease === undefined || (this.#isTrusted(isWrapped) && taker === this.client)) {
                return leases;
            }
            const needsCheck = taker.hasKeysOf(this.followSettings().client);
            const wasDelayed = needsCheck && (await this.#run(name, hasChosenToken ? undefined : { lease, taker }));
            // A new lease gives the caller the time back that the check has taken. A lock too short for any check is not refused.
            const hasLostTime = (wasDelayed && moves === 0) || (!lease.isHeld() && moves < MAX_MOVES);
            if (!this.#isUnknown && taker.hasKeysOf(this.client) && !hasLostTime) {
                return leases;
            }
            waited += leases.reduce((longest, one) => Math.max(longest, one.waited), 0);
            await releaseAll(leases).catch(() => undefined);
            if (this.#isUnknown) {
                throw new InvalidArgumentError(
                    `lock ${quoted(name)}: the Redis client does not write its keys to ${this.#named.server}, which its ` +
                        "settings name; give `await connect(url, { prefix })` instead, with the right server, database and prefix",
                    { lock: name },
                );
            }
        }
        throw new UnavailableError(
            `lock ${quoted(name)}: the Redis client keeps changing its database or server; set the database in its settings`,
            { lock: name, retryable: true },
        );
    }

    /** Finds the place by a probe, and moves there. */
    async locate(name: string): Promise<void> {
        await this.#run(name);
    }

    /**
     * Begins a check, or joins the running one, and returns whether a busy Redis client has kept this caller waiting in vain. The
     * check then goes on, and its result serves later locks.
     */
    async #run(name: string, taken?: Taken): Promise<boolean> {
        if (!this.#canCheck || this.#isOverdue) {
            return false;
        }
        this.#check ??= new Promise((resolve, reject) => {
            const awaitReply: AwaitReply = (reply, timeout) => {
                void inTime(reply, timeout).then((outcome) => {
                    if (outcome === OVERDUE) {
                        this.#isOverdue = true;
                        resolve(true);
                    }
                });
                return reply;
            };
            this.#compare(name, taken, awaitReply)
                .finally(() => {
                    this.#check = undefined;
                    this.#isOverdue = false;
                })
                .then(() => resolve(false), reject);
        });
        return await this.#check;
    }

    async #compare(name: string, taken: Taken | undefined, awaitReply: AwaitReply): Promise<void> {
        // If the place is in doubt, a hurry would risk two holders.
        const isInDoubt = this.#isUnknown || this.#dependsOnConnection;
        const timeout = isInDoubt ? undefined : replyTimeoutOf(this.#redis, taken?.lease.remaining());
        if (taken === undefined) {
            return await this.#search(name, awaitReply, timeout, false);
        }
        const { lease, taker } = taken;
        const token = lease.ownerToken;
        const value = await awaitReply(readKey(this.#redis, lease.name, this.#database), timeout);
        if (value === token || value?.startsWith(SHARED_MARKER)) {
            if (taker.hasKeysOf(this.client)) {
                this.#settleAt(this.client);
            }
        } else if (value === undefined && !isInDoubt) {
            // An ACL may forbid `EVAL`.
            if (!(await this.#followReportedDatabase(awaitReply))) {
                this.#countFailedCheck();
            }
        } else if (value !== QUEUED) {
            // A failed read, too, may have cost the client the connection that led to this place.
            await this.#search(name, awaitReply, undefined, value !== undefined && lease.isHeld());
        }
    }

    /** @param hasMissedLock Whether the Redis client did not see a lock that was held. */
    async #search(
        name: string,
        awaitReply: AwaitReply,
        timeout: number | undefined,
        hasMissedLock: boolean,
    ): Promise<void> {
        const selections = this.#session.selections;
        const tried = this.client;
        const probe = probeBeside(name);
        const isWritten = await awaitReply(writeProbe(this.#redis, probe, this.#database), timeout);
        if (isWritten) {
            await this.#moveTo(probe, awaitReply);
        } else if (isWritten === false) {
            // A reply that is not the script's comes from a mock, which needs no warning.
            this.#countFailedCheck(false);
        } else if (!(await this.#followReportedDatabase(awaitReply))) {
            if (hasMissedLock) {
                this.#warnOnce(
                    `did not see a lock in ${tried.server}, and could not write a key to find out why; ${ADVICE}`,
                );
            }
            this.#countFailedCheck();
        }
        this.#searchedSelections = selections;
        if (this.#isOverdue && !tried.hasKeysOf(this.client)) {
            this.#warnOnce(
                `was too busy for a check, so locks were taken in ${tried.server}, although it uses ${this.client.server}; ` +
                    "set the database in the client's settings",
            );
        }
    }

    /** Returns the database that the server reports for the Redis client's connection, unless the lock options give one. */
    async #reportedDatabase(awaitReply: AwaitReply): Promise<number | undefined> {
        return this.#database === undefined ? await awaitReply(askForDatabase(this.#redis)) : undefined;
    }

    /** Moves to the database that the server reports, and returns whether it is another. It serves if an ACL forbids a probe. */
    async #followReportedDatabase(awaitReply: AwaitReply): Promise<boolean> {
        // A database's number says nothing about a server from before a change of the settings.
        const database = this.#former === undefined ? await this.#reportedDatabase(awaitReply) : undefined;
        if (database === undefined || clientInDatabase(this.#redis, database).hasKeysOf(this.client)) {
            return false;
        }
        this.#select(database);
        return true;
    }

    /** Moves to the place that has a probe. A place that fails proves no difference. */
    async #moveTo(probe: Probe, awaitReply: AwaitReply): Promise<void> {
        let hasFailed = false;
        const hasProbe = (client: Client) =>
            client.deleteProbe(probe).catch(() => {
                hasFailed = true;
            });
        for (const known of new Set([this.client, this.#named, this.#former])) {
            if (known !== undefined && (await hasProbe(known))) {
                this.#selected = known === this.client ? this.#selected : undefined;
                this.#settleAt(known);
                return;
            }
        }
        const database = await this.#reportedDatabase(awaitReply);
        if (database !== undefined && (await hasProbe(clientInDatabase(this.#redis, database)))) {
            this.#select(database);
        } else if (hasFailed || this.#isOverdue) {
            // The probe may have expired while the client was busy.
            this.#countFailedCheck();
        } else {
            this.#isUnknown = true;
        }
    }

    #select(database: number): void {
        this.#selected = database;
        this.#hasSelected = true;
        this.#former = undefined;
        this.#settleAt(clientInDatabase(this.#redis, database));
    }

    #settleAt(client: Client): void {
        this.client = client;
        this.#isProven = true;
        this.#isUnknown = false;
        this.#former = this.isSettled ? undefined : this.#former;
    }

    #countFailedCheck(warns = true): void {
        this.#failedChecks += 1;
        this.#isProven ||= this.#failedChecks >= MAX_FAILED_CHECKS && !this.#isUnknown;
        if (warns && this.#failedChecks >= MAX_FAILED_CHECKS) {
            this.#warnOnce(`did not answer the check that it uses ${this.client.server}; ${ADVICE}`);
        }
    }

    #warnOnce(what: string): void {
        if (!this.#hasWarned) {
            this.#hasWarned = true;
            warn(`the Redis client ${what}`);
        }
    }
}

const places = new WeakMap<object, Map<number | undefined, Place>>();

/** Returns the last result of {@link placeOf}, without reading the client's settings again. @internal */
export function knownPlaceOf(redis: object, database?: number): Place | undefined {
    return places.get(redis)?.get(database);
}

/**
 * Returns the place of a Redis client, according to its current settings. It does no I/O.
 *
 * @param database A database that replaces that of the client.
 * @internal
 */
export function placeOf(redis: RedisClient, database?: number): Place {
    const known = knownPlaceOf(redis, database);
    if (known !== undefined) {
        return known.followSettings();
    }
    const place = new Place(redis, database);
    places.set(redis, (places.get(redis) ?? new Map()).set(database, place));
    return place;
}
