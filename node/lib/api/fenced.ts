/** `fenced`: commands that Redis runs only for a lock's holder, sent by the program's own Redis client. */

import { native } from "#binary";
import { BackendError, InvalidArgumentError, toError, unwrap } from "../base/error.js";
import { isBytes } from "../base/globals.js";
import type { Failure, ScriptCallParts } from "../native.js";
import type { RedisClient } from "../redis/clients.js";
import { type ScriptArguments, type SendScript, scriptSender } from "../redis/scripts.js";
import { Lease } from "./lease.js";
import { LeaseSet, type Leases } from "./leases.js";
import { checkFenced, checkFencedTarget, type FencedOptions, type FencedTarget } from "./options.js";

/** A Redis command as a list of words, beginning with its name: `["SET", "total", 5]`. */
export type FencedCommand = readonly (string | Uint8Array | number | bigint)[];

let script: [sha1: string, source: string] | undefined;

/**
 * Makes Redis run commands only for the holder of a lease. One script checks the fencing token and runs the commands, so a holder
 * that was frozen beyond its lease changes nothing.
 *
 * By default, the data must be on the lock's server and database, and in a cluster in the lock's slot. With a `mark`, it may be in
 * any Redis.
 *
 * With the {@link Leases} of several locks, the commands run only while every lease is still held, apart from those already
 * released. One script checks up to 500 locks, which must be in the data's database and slot. A set takes no `mark`.
 *
 * @example
 * ```ts
 * import { connect, fenced } from "fencelock";
 * import { Redis } from "ioredis";
 *
 * const redis = new Redis(process.env.REDIS_URL as string);
 * await using client = await connect();
 * await client.lock("invoice-17").using(async (lease) => {
 *     const [reply] = await fenced(redis, lease).run(["SET", "{invoice-17}:total", 5]);
 *     console.log(reply); // prints: OK
 * });
 * await redis.quit();
 * ```
 *
 * @param redis A client of ioredis, iovalkey or node-redis, also one for Sentinels or a cluster.
 * @throws {InvalidArgumentError} An option can't be used, or the client is a pipeline or a transaction, or has a key prefix.
 */
export function fenced(redis: RedisClient, lease: Lease | Leases, options?: FencedOptions): Fenced;
/** Makes Redis run commands only under a fencing token, in a process that was only told the lock's name and that token. */
export function fenced(redis: RedisClient, target: FencedTarget): Fenced;
export function fenced(redis: RedisClient, holder: Lease | Leases | FencedTarget, options?: FencedOptions): Fenced {
    if (holder instanceof Lease) {
        checkFenced(options ?? {});
        return new Fenced(redis, { name: holder.name, fence: holder.fence, mark: options?.mark }, holder);
    }
    if (Array.isArray(holder)) {
        const set = LeaseSet.of(holder);
        if (set === undefined) {
            throw new InvalidArgumentError(
                "fenced() got a plain array; give the leases as lockAll() has returned them, or one lease",
            );
        }
        checkFenced(options ?? {});
        return new Fenced(redis, { name: set.name, fence: 0, mark: options?.mark }, set);
    }
    checkFencedTarget(holder, options);
    return new Fenced(redis, holder);
}

/** Runs Redis commands under the fencing token of one lease, or those of a set. {@link fenced} creates it. */
export class Fenced {
    readonly #send: SendScript;
    /** The lock's name, the fencing token and the mark. For a set, only the mark and the name of its first lock are meaningful. */
    readonly #target: FencedTarget;
    readonly #held: Lease | LeaseSet | undefined;

    /** @internal */
    constructor(redis: RedisClient, { name, fence, mark }: FencedTarget, held?: Lease | LeaseSet) {
        this.#send = scriptSender(redis, name);
        this.#target = { name, fence, mark };
        this.#held = held;
    }

    /**
     * Runs all commands atomically, or none. The call can't be cancelled.
     *
     * @returns The reply of each command, as the Redis client decodes the reply of a script.
     * @throws {LockLostError} The lease was lost, or Redis has refused the fencing token. No command has run.
     * @throws {NotHeldError} The lease was released.
     * @throws {BackendError} A command has failed. The others have run, as in `MULTI`, and `replies` has all replies.
     * @throws {InvalidArgumentError} A command is empty, has more than 7,000 words, or can't run in a script, such as `BLPOP`.
     * @throws {UnsupportedError} There is no mark, and the lock has `linger` or is not on Redis. A set has a mark, more than 500
     *   locks, or locks in several slots or databases.
     * @throws {UnavailableError} A connection of ioredis or iovalkey broke before the reply. The commands may have run.
     * @throws The errors of the Redis client.
     */
    run(...commands: FencedCommand[]): Promise<unknown[]> {
        return this.#run(commands, false);
    }

    /** As {@link run}, but returns the replies' strings as buffers, for binary data. */
    runBuffer(...commands: FencedCommand[]): Promise<unknown[]> {
        return this.#run(commands, true);
    }

    async #run(commands: FencedCommand[], asBuffers: boolean): Promise<unknown[]> {
        const { keys, args } = this.#buildCall(commands.map((command) => toWords(command, this.#target.name)));
        script ??= native.fencedScript();
        const [sha1, source] = script;
        const call: ScriptArguments = [sha1, String(keys.length), ...keys, ...args];
        let reply: unknown;
        try {
            reply = await this.#send("evalsha", call, asBuffers);
        } catch (error) {
            if (!String((error as Partial<Error> | null)?.message).startsWith("NOSCRIPT")) {
                throw error;
            }
            reply = await this.#send("eval", call.with(0, source), asBuffers);
        }
        return this.#readReply(reply);
    }

    #buildCall(commands: (string | Uint8Array)[][]): ScriptCallParts {
        const { name, fence, mark } = this.#target;
        if (this.#held instanceof LeaseSet) {
            return this.#held.fencedCall(mark, commands);
        }
        const fullName = this.#held?.fencedName(mark !== undefined) ?? name;
        return unwrap(native.fencedCall(fullName, fence, mark, commands));
    }

    /** Returns the error for a reply whose status is 0 or negative. */
    #failureOf(status: number, reply: unknown[]): Failure | null {
        if (this.#held instanceof LeaseSet) {
            // The text of a failed command is at the index `-status`. With the status 0, the refused lock's key is at the index
            // 1.
            return this.#held.fencedStatus(status, String(reply[Math.max(-status, 1)]));
        }
        if (status === 0) {
            this.#held?.confirm();
        }
        return native.fencedStatus(this.#target.name, status, status < 0 ? String(reply[-status]) : "");
    }

    /** Returns the commands' replies, or throws the error for the script's status. */
    #readReply(reply: unknown): unknown[] {
        const lock = this.#target.name;
        if (!Array.isArray(reply)) {
            const message = "Redis has not run the fenced script yet; don't call run() between MULTI and EXEC";
            throw new BackendError(message, { lock, ambiguous: true });
        }
        // A client may be set to return numbers as strings.
        const status = Number(reply[0]);
        const replies = reply.slice(1);
        const failure = status > 0 ? null : this.#failureOf(status, reply);
        if (failure) {
            const error = Object.assign(toError(failure), status < 0 && { replies });
            throw this.#held?.noteThrown(error) ?? error;
        }
        return replies;
    }
}

/** Converts a command's numbers to text. The errors show no word, as it may be secret. */
function toWords(command: FencedCommand, lock: string): (string | Uint8Array)[] {
    if (!Array.isArray(command)) {
        throw new InvalidArgumentError('a fenced command is no list; write run(["SET", key, value], …)', { lock });
    }
    const words: (string | Uint8Array)[] = [];
    for (const word of command) {
        if (typeof word === "string" || isBytes(word)) {
            words.push(word);
        } else if (typeof word === "number" || typeof word === "bigint") {
            words.push(String(word));
        } else {
            const type = word === null ? "null" : typeof word;
            const message = `a word of a fenced command is of type ${type}; give strings, bytes or numbers`;
            throw new InvalidArgumentError(message, { lock });
        }
    }
    return words;
}
