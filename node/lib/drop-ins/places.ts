/**
 * Keeps the place of a Redis client's locks: its server, its database and its prefix. The client's settings name that place, but a
 * selected database, a patched library or a proxy can lead the client elsewhere. Old and migrated processes would then hold a lock
 * together. So the first lock is read back through the client. Only if that fails does a probe look for the client's real place.
 *
 * A selected database belongs to one connection, and the client may leave it without a sign. So a client that has been found in one
 * is checked at each acquire from then on.
 */

import type { Client } from "../api/client.js";
import type { Lease } from "../api/lease.js";
import { clientInDatabase, clientOf } from "../api/shared-clients.js";
import { InvalidArgumentError } from "../base/error.js";
import { quoted } from "../base/text.js";
import { warn } from "../engine/log.js";
import { kindOf, type RedisClient, type UntypedFields } from "../redis/clients.js";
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
import { releaseAll } from "./common.js";

/** How many checks may end without a result before a client's settings are trusted. */
const MAX_FAILED_CHECKS = 3;
/** How many grants one acquire may give up after a probe. */
const MAX_RECHECKS = 3;
/** The beginning of a key's value while the lock has several holders. */
const SHARED_MARKER = "fl1-=:";

/** A running comparison of the Redis client's keys with those of `taker`. */
interface Comparison {
    readonly taker: Client;
    /** Whether the locks that were taken until the reply may be kept. */
    readonly verdict: Promise<boolean>;
    isOverdue: boolean;
}

/** Where the drop-ins lock for one Redis client. @internal */
export class Place {
    /** The shared client that takes the locks. */
    client: Client;
    /** Whether no further check is needed. */
    isSettled = false;

    readonly #redis: RedisClient;
    /** The database that the program's lock options give in place of the client's. */
    readonly #database: number | undefined;
    /** The clients for the place that the settings name, and for the one before their change. */
    #named: Client;
    #former: Client | undefined;
    /** The database that the client has selected, if its settings don't show it. */
    #selected: number | undefined;
    #hasSelected = false;
    #comparison: Comparison | undefined;
    /** A probe that the next search writes again, so that its key is deleted. */
    #unfoundProbe: Probe | undefined;
    #search: Promise<boolean> | undefined;
    #failedChecks = 0;
    /** Whether the Redis client did not see the last lock that it read. */
    #hasMissedLock = false;
    #hasWarned = false;

    constructor(redis: RedisClient, database: number | undefined) {
        this.#redis = redis;
        this.#database = database;
        this.#named = clientOf(redis, database);
        this.client = this.#named;
        if (kindOf(redis) === "node-redis") {
            onSelect(redis, () => this.#unsettle());
        }
    }

    #unsettle(): void {
        this.isSettled = false;
        this.#failedChecks = 0;
        this.#former = undefined;
        this.#comparison = undefined;
    }

    /** Follows a change of the address, the database or the login in the client's settings. */
    followSettings(): this {
        const named = clientOf(this.#redis, this.#database);
        if (named === this.#named) {
            return this;
        }
        if (!named.hasKeysOf(this.#named)) {
            this.#unsettle();
            this.#former = this.client;
            this.#selected = undefined;
            this.client = named;
        } else if (this.#selected !== undefined) {
            this.client = clientInDatabase(this.#redis, this.#selected);
        } else if (this.client === this.#named) {
            this.client = named;
        }
        this.#named = named;
        return this;
    }

    /** Whether the client may have selected a database that only a check can find. */
    get mayHideDatabase(): boolean {
        return this.#hasSelected || (!this.isSettled && kindOf(this.#redis) === "node-redis");
    }

    /**
     * Whether the Redis client's next connection may lead to another place. That is so after `SELECT`, and while it keeps a
     * connection from before a change of its settings.
     */
    get #dependsOnConnection(): boolean {
        return this.#hasSelected || !this.client.hasKeysOf(this.#named);
    }

    /** A client of node-redis that is not open refuses all commands. */
    get #canCheck(): boolean {
        return !this.isSettled && !this.#comparison?.isOverdue && (this.#redis as UntypedFields).isOpen !== false;
    }

    /**
     * Runs an acquire, and makes sure that its leases are where the Redis client would lock.
     *
     * @param hasChosenToken Whether the program has chosen the key's value. The old library may hold the lock elsewhere with the
     *   same value, so a read would prove nothing.
     * @throws {InvalidArgumentError} The client's keys are in an unknown place.
     */
    async acquire(
        name: string,
        hasChosenToken: boolean,
        acquire: (client: Client) => Promise<Lease[]>,
    ): Promise<Lease[]> {
        // The check follows the acquire, as later calls would overtake an acquire that waits for it.
        let taker = this.client;
        let leases = await acquire(taker);
        const [first] = leases;
        if (first === undefined || ((await this.#confirm(first, taker, hasChosenToken)) && first.isHeld())) {
            return leases;
        }
        // The second acquire also gives the caller the time back that a slow check has taken.
        await releaseAll(leases).catch(() => undefined);
        taker = await this.#requireClient(name);
        leases = await acquire(taker);
        // The Redis client may have lost its connection, and with it the place, while that acquire waited.
        for (let rechecks = 0; rechecks < MAX_RECHECKS && this.#dependsOnConnection; rechecks++) {
            const client = await this.#requireClient(name).catch(async (error: unknown) => {
                await releaseAll(leases).catch(() => undefined);
                throw error;
            });
            if (client.hasKeysOf(taker) && leases.every((lease) => lease.isHeld())) {
                break;
            }
            await releaseAll(leases).catch(() => undefined);
            taker = client;
            leases = await acquire(taker);
        }
        return leases;
    }

    /** Returns the client for the place that a probe finds, and throws for an unknown one. */
    async #requireClient(name: string): Promise<Client> {
        if (!(await this.followSettings().locate(name))) {
            throw new InvalidArgumentError(
                `lock ${quoted(name)}: the Redis client does not write its keys to ${this.#named.server}, which its settings ` +
                    "name; give `await connect(url, { prefix })` instead, with the right server, database and prefix",
                { lock: name },
            );
        }
        return this.client;
    }

    /** Returns whether the caller may keep a new lease. Simultaneous callers share one comparison. */
    #confirm(lease: Lease, taker: Client, hasChosenToken: boolean): Promise<boolean> | boolean {
        if (!this.#canCheck || !taker.hasKeysOf(this.client)) {
            return taker.hasKeysOf(this.client);
        }
        if (this.#comparison?.taker !== taker) {
            // If the place is in doubt, a hurry would risk two holders.
            const isInDoubt = this.#hasMissedLock || this.#dependsOnConnection;
            const timeout = isInDoubt ? undefined : replyTimeoutOf(this.#redis, lease.remaining());
            const isSame = hasChosenToken ? this.#compareByProbe(lease, taker) : this.#compareByRead(lease);
            this.#comparison = this.#judge(isSame, taker, timeout);
        }
        return this.#comparison.verdict;
    }

    /** Whether the Redis client sees a lease's lock; `undefined` if it fails. */
    async #compareByRead(lease: Lease): Promise<boolean | undefined> {
        const { name, ownerToken } = lease;
        const value = await readKey(this.#redis, name, this.#database);
        const isSame = value === undefined ? undefined : value === ownerToken || value.startsWith(SHARED_MARKER);
        this.#hasMissedLock = isSame === false && lease.isHeld();
        return isSame;
    }

    /** Whether `taker` sees a key that the Redis client writes; `undefined` if one of them fails. */
    async #compareByProbe({ name }: Lease, taker: Client): Promise<boolean | undefined> {
        const probe = probeBeside(name);
        const isWritten = await writeProbe(this.#redis, probe, this.#database);
        if (isWritten === undefined && (await this.#followReportedDatabase())) {
            return false;
        }
        const isFound = isWritten ? await taker.deleteProbe(probe).catch(() => undefined) : undefined;
        this.#unfoundProbe = isFound === false ? probe : undefined;
        return isFound;
    }

    #judge(reply: Promise<boolean | undefined>, taker: Client, timeout?: number): Comparison {
        const verdict = inTime(reply, timeout).then((isSame) => {
            if (isSame === OVERDUE || isSame === undefined) {
                comparison.isOverdue = isSame === OVERDUE;
                this.#countFailedCheck();
                // A failed read may have cost the client the connection that led to this place.
                return !comparison.isOverdue && !this.#dependsOnConnection;
            }
            if (isSame && taker.hasKeysOf(this.client)) {
                this.#settleAt(this.client);
            }
            return isSame;
        });
        const comparison: Comparison = { taker, verdict, isOverdue: false };
        void reply.then(() => {
            this.#comparison = this.#comparison === comparison ? undefined : this.#comparison;
        });
        return comparison;
    }

    /** Finds the place by a probe, and moves there. Returns `false` if it is an unknown one. */
    async locate(name: string): Promise<boolean> {
        if (!this.#canCheck) {
            return true;
        }
        this.#search ??= this.#searchFor(this.#unfoundProbe ?? probeBeside(name)).finally(() => {
            this.#search = undefined;
        });
        return await this.#search;
    }

    async #searchFor(probe: Probe): Promise<boolean> {
        this.#unfoundProbe = undefined;
        const isWritten = await inTime(writeProbe(this.#redis, probe, this.#database));
        if (isWritten === undefined) {
            if (await this.#followReportedDatabase()) {
                return true;
            }
            if (this.#hasMissedLock) {
                this.#warnOnce(
                    `did not see a lock in ${this.client.server}, and could not write a key to find out why`,
                );
            }
        }
        const isFound = isWritten === true ? await this.#moveTo(probe).catch(() => undefined) : undefined;
        if (isFound === undefined) {
            // A reply that is not the script's comes from a mock, which needs no warning.
            this.#countFailedCheck(isWritten !== false);
        }
        return isFound !== false;
    }

    /** Moves to the database that the server reports, and returns whether it is another. It serves if an ACL forbids a probe. */
    async #followReportedDatabase(): Promise<boolean> {
        // A database's number says nothing about a server from before a change of the settings.
        const canAsk = this.#database === undefined && this.#former === undefined;
        const database = canAsk ? await askForDatabase(this.#redis) : undefined;
        if (database === undefined || clientInDatabase(this.#redis, database).hasKeysOf(this.client)) {
            return false;
        }
        this.#select(database);
        return true;
    }

    async #moveTo(probe: Probe): Promise<boolean> {
        for (const known of new Set([this.client, this.#named, this.#former])) {
            if (await known?.deleteProbe(probe)) {
                this.#selected = known === this.client ? this.#selected : undefined;
                this.#settleAt(known as Client);
                return true;
            }
        }
        const database = this.#database === undefined ? await askForDatabase(this.#redis) : undefined;
        if (database === undefined || !(await clientInDatabase(this.#redis, database).deleteProbe(probe))) {
            return false;
        }
        this.#select(database);
        return true;
    }

    #select(database: number): void {
        this.#selected = database;
        this.#hasSelected = true;
        this.#hasMissedLock = false;
        this.#former = undefined;
        this.#settleAt(clientInDatabase(this.#redis, database));
    }

    #settleAt(client: Client): void {
        this.client = client;
        this.isSettled = !this.#dependsOnConnection;
        this.#former = this.isSettled ? undefined : this.#former;
    }

    #countFailedCheck(warns = true): void {
        this.#failedChecks += 1;
        this.isSettled ||= this.#failedChecks >= MAX_FAILED_CHECKS && !this.#dependsOnConnection;
        if (warns && this.#failedChecks >= MAX_FAILED_CHECKS) {
            this.#warnOnce(`did not answer the check that it uses ${this.client.server}`);
        }
    }

    #warnOnce(what: string): void {
        if (!this.#hasWarned) {
            this.#hasWarned = true;
            warn(
                `the Redis client ${what}; the locks are taken there, so make sure that the old library's locks are there, too`,
            );
        }
    }
}

/** Calls back whenever the program selects a database, which node-redis keeps private from version 4 on. */
function onSelect(client: UntypedFields, selected: () => void): void {
    for (const name of ["select", "SELECT"]) {
        const original = client[name];
        function select(this: unknown, ...args: unknown[]): unknown {
            selected();
            return original.apply(this, args);
        }
        Reflect.defineProperty(client, name, { value: select, writable: true, configurable: true });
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
