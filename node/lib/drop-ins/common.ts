/**
 * Helpers of all drop-ins. A drop-in abandons the lease of a lock with a fixed expiry, and from then on addresses the lock by its
 * owner token. So such a lock outlasts its object and its process, and expires without a warning.
 */

import type { Client, DropInOptions, TokenAction } from "../api/client.js";
import type { Lease } from "../api/lease.js";
import { LeaseSet } from "../api/leases.js";
import { InvalidArgumentError, LockLostError, UnsupportedError } from "../base/error.js";
import { withoutPassword } from "../base/text.js";
import { flushRequests } from "../engine/last-releases.js";
import type { HeldParts } from "../native.js";

/** The type of a value that the replaced libraries declare in different ways, or by a package that fencelock can't import. */
// biome-ignore lint/suspicious/noExplicitAny: no other type fits the code that was written for each of those declarations.
export type Untyped = any;

/** The timeout in ms that stands for an unlimited wait. A wait without a timeout would fail after 30 s of an outage. @internal */
export const UNLIMITED_WAIT_MS = 365 * 86_400_000;
/** The longest delay of a timer, in ms. @internal */
export const MAX_TIMER_MS = 2 ** 31 - 1;
/** The prefix of every owner token that the engine generates. @internal */
export const TOKEN_PREFIX = "fl1-";

const MIN_TTL = 50;
const MAX_RENEWED_TTL = 3_600_000;

/** Whether an exclusive lock of this client can have a chosen token, and any expiry. @internal */
export function storesTokens(client: Client): boolean {
    return client.expirySupport === "stored";
}

/** Whether the engine can renew an exclusive lock. With a chosen token or a very long TTL, a timer has to do that. @internal */
export function canRenew(client: Client, ttl: number, token: string | undefined): boolean {
    return token === undefined && (ttl <= MAX_RENEWED_TTL || !storesTokens(client));
}

/** Refuses an expiry that Redis would refuse. The engine would treat infinity as no expiry, and 0 as a release. @internal */
export function checkExpiry(time: number): void {
    if (!(Number.isFinite(time) && time > 0)) {
        throw new InvalidArgumentError(
            `the lock's duration is ${withoutPassword(String(time))}; give a finite number of ms above 0`,
        );
    }
}

/** Returns the options of a lock that the engine renews. Its TTL only says how long a crashed holder blocks others. @internal */
export function renewedOptions(ttl: number, outage: number): DropInOptions {
    // A time that is not positive stays as it is, so that the engine refuses it.
    return { ttl: ttl > 0 ? Math.min(Math.max(ttl, MIN_TTL), MAX_RENEWED_TTL) : ttl, outage };
}

/** Returns the options of a lock with a fixed expiry. @internal */
export function expiringOptions(client: Client, expiry: number, outage: number, token?: string): DropInOptions {
    checkExpiry(expiry);
    if (client.expirySupport === "session") {
        throw new UnsupportedError(
            "ZooKeeper has no locks with a fixed expiry; use a lock that is renewed, or another server",
        );
    }
    return { expiry, token, outage };
}

/**
 * Returns the object that checks or releases all leases of one acquire: their set, or the only lease. The result is `undefined` for
 * an empty list of resources, which redlock allows.
 *
 * @internal
 */
export function handleOf(leases: readonly Lease[]): LeaseSet | Lease | undefined {
    return leases.length > 1 ? LeaseSet.of(leases) : leases[0];
}

/** Returns for how many ms all leases are certainly held. @internal */
export function remainingOf(leases: readonly Lease[]): number {
    return handleOf(leases)?.remaining() ?? Number.POSITIVE_INFINITY;
}

/** Returns the token that the leases share, or their different tokens joined by commas. @internal */
export function tokensOf(leases: readonly Lease[]): string {
    const held = handleOf(leases);
    if (!(held instanceof LeaseSet)) {
        return held?.ownerToken ?? "";
    }
    const tokens = held.ownerTokens();
    return tokens[0] === tokens[1] ? (tokens[0] ?? "") : tokens.join(",");
}

/**
 * Acts on locks by their tokens, in one call of the engine. That call begins before this function returns.
 *
 * @param tokens The result of {@link tokensOf}, or the value of another library's lock, which may contain commas.
 * @returns How many of the locks were held, and for how many ms from the start of the call all of those are certainly held.
 * @internal
 */
export async function actByTokens(
    client: Client,
    names: string[],
    tokens: string,
    action: TokenAction,
    outage: number,
    time = 0,
): Promise<HeldParts> {
    const expiry = Math.max(time, MIN_TTL);
    const value = String(tokens);
    const each = value.startsWith(TOKEN_PREFIX) ? value.split(",") : [];
    if (names.length > 1) {
        const all = names.map((_, at) => each[at] ?? value);
        return await client.tokenSetAction(names, all, action, expiry, outage);
    }
    if (names[0] === undefined) {
        return { count: 0, valid: Number.POSITIVE_INFINITY };
    }
    const valid = await client.tokenAction(names[0], each[0] ?? value, action, expiry, outage);
    return { count: Number(valid !== false), valid: valid || 0 };
}

/** Releases the leases of one acquire, and returns how many were still held. @internal */
export async function releaseAll(leases: readonly Lease[]): Promise<number> {
    const held = handleOf(leases);
    try {
        const released = held?.release();
        flushRequests();
        await released;
        return leases.length;
    } catch (error) {
        if (error instanceof LockLostError) {
            return held instanceof LeaseSet ? leases.length - held.losses().length : 0;
        }
        throw error;
    }
}

/** Makes an error's `message` enumerable, as in redlock, so that `JSON.stringify` and `{ ...error }` keep it. @internal */
export function exposeMessage(error: Error): void {
    Object.defineProperty(error, "message", {
        value: error.message,
        enumerable: true,
        writable: true,
        configurable: true,
    });
}

/**
 * For each `Lock` object of the redlock drop-ins, the fencelock client that acquired it. Its release and extensions must reach
 * the same server and database, even if the Redis client has moved since.
 *
 * @internal
 */
export const takers = new WeakMap<object, Client | undefined>();
