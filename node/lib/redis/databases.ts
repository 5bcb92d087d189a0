/** Refuses a Redis client for fencelock's own API if it has selected a database that its settings don't show. */

import type { Client } from "../api/client.js";
import { untilAborted } from "../base/abort.js";
import { DeniedError, InvalidArgumentError, UnavailableError } from "../base/error.js";
import { clearTimeout, setImmediate, setTimeout } from "../base/globals.js";
import { type RedisClient, readRedisClient, refuseClient, type UntypedFields } from "./clients.js";
import { askForDatabase, isProbeGone, isServerError, probeBeside, writeProbe } from "./probes.js";

/** The least time in ms that a Redis client gets for its answer, however short the caller's timeout is. */
const MIN_WAIT_MS = 2000;
/** The longest delay of a timer, in ms. */
const MAX_WAIT_MS = 2 ** 31 - 1;
/**
 * The delay in ms before a Redis client is asked again. A disconnected client without an offline queue rejects the command at once.
 */
const ASK_AGAIN_MS = 100;

/** Returns the advice for a client that has left the database of its settings. @internal */
export function databaseAdvice(database: number | string = "N"): string {
    return `put the database in its URL instead of selecting it: redis://host:6379/${database}`;
}

/** Compares the database of a Redis client's connection with that of the fencelock client that was made from its settings. @internal */
export class DatabaseCheck {
    readonly #redis: RedisClient & UntypedFields;
    /** The database of the fencelock client. A later `select()` of ioredis changes the settings, but not that client. */
    readonly #named: number;
    /** The comparison that the waiting callers share. */
    #running: Promise<void> | undefined;
    #waitingCount = 0;
    #hasPassed = false;

    /**
     * Create the check right after the fencelock client, without an `await` in between.
     *
     * @param client The fencelock client, with the same prefix as `redis`. If the server doesn't report the selected database,
     *   `redis` writes a test key, which this client has to find. `undefined` skips that test.
     */
    constructor(
        redis: RedisClient,
        readonly client: Client | undefined,
    ) {
        this.#redis = redis;
        this.#named = Number(readRedisClient(redis).db ?? 0);
    }

    /**
     * Waits for the check. The limit is `timeout` ms, but at least `MIN_WAIT_MS`. Returns `undefined` once the check has passed.
     *
     * @throws {InvalidArgumentError} The Redis client uses another database than its settings say.
     * @throws {UnavailableError} The Redis client has not answered in time.
     */
    wait(timeout = 0, signal?: AbortSignal): Promise<void> | undefined {
        return this.#hasPassed ? undefined : this.#wait(Math.min(Math.max(timeout, MIN_WAIT_MS), MAX_WAIT_MS), signal);
    }

    async #wait(limit: number, signal: AbortSignal | undefined): Promise<void> {
        const { promise: overdue, reject } = Promise.withResolvers<never>();
        // After a stall of the event loop, timers run before sockets are read. `setImmediate` lets a reply that has already
        // arrived win over the timeout.
        const timer = setTimeout(() => setImmediate(() => reject(unansweredError(limit))), limit);
        this.#waitingCount += 1;
        this.#running ??= this.#compareOnceAnswered();
        try {
            await untilAborted(Promise.race([this.#running, overdue]), signal);
            this.#hasPassed = true;
        } finally {
            clearTimeout(timer);
            // The next caller asks anew, as ioredis may drop the commands of a broken connection without an error.
            if (--this.#waitingCount === 0) {
                this.#running = undefined;
            }
        }
    }

    async #compareOnceAnswered(): Promise<void> {
        do {
            try {
                return await this.#compare();
            } catch (error) {
                if (error instanceof InvalidArgumentError) {
                    throw error;
                }
            }
            await new Promise((resume) => setTimeout(resume, ASK_AGAIN_MS));
        } while (this.#waitingCount > 0);
    }

    async #compare(): Promise<void> {
        const redis = this.#redis;
        const { client } = this;
        const reported = needsNoQuestion(redis) ? Number(readRedisClient(redis).db ?? 0) : await askForDatabase(redis);
        if (reported !== undefined && reported !== this.#named) {
            refuseClient(
                `has selected database ${reported}, but its settings name ${this.#named}`,
                databaseAdvice(reported),
            );
        }
        if (reported === undefined && client !== undefined && !(await findsProbe(redis, client))) {
            refuseClient(`does not write its keys to ${client.server}, which its settings name`, databaseAdvice());
        }
    }
}

/**
 * Whether a client's settings can be trusted without asking the server. That is so if it has no connection and no queued command,
 * or if it can only subscribe.
 */
function needsNoQuestion(redis: UntypedFields): boolean {
    const isIdle = ["wait", "reconnecting", "end"].includes(redis.status) && !redis.offlineQueue?.length;
    return isIdle || redis.isOpen === false || redis.closing === true || Boolean(redis.condition?.subscriber);
}

/**
 * Whether fencelock finds a test key that the Redis client has written. A test that proves nothing also gives true: the Redis
 * client is a mock, or the key is forbidden or was evicted.
 */
async function findsProbe(redis: RedisClient, client: Client): Promise<boolean> {
    const probe = probeBeside("connect");
    try {
        const isMock = String(await writeProbe(redis, probe)) !== probe.token;
        return isMock || (await client.deleteProbe(probe)) || (await isProbeGone(redis, probe));
    } catch (error) {
        if (isServerError(error) || error instanceof DeniedError) {
            return true;
        }
        throw error;
    }
}

function unansweredError(limit: number): UnavailableError {
    return new UnavailableError(
        `the Redis client has not told its database within ${limit} ms, as it is disconnected, or blocked by a command such ` +
            "as BLPOP; try again, or give fencelock the server's URL instead",
        { retryable: true },
    );
}
