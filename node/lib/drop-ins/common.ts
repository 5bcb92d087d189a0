/**
 * Helpers of all drop-ins. A drop-in abandons the lease of a lock with a fixed expiry, and from then on addresses the lock by its
 * owner token. So such a lock outlasts its object and its process, and expires without a warning.
 */

import type { Client, DropInOptions, TokenAction } from "../api/client.js";
import type { Lease } from "../api/lease.js";
import { InvalidArgumentError, LockLostError, UnsupportedError } from "../base/error.js";
import { inReleaseOrder } from "../base/release-order.js";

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
        throw new InvalidArgumentError(`the lock's duration is ${String(time)}; give a finite number of ms above 0`);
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

/** Returns for how many ms all leases are certainly held. @internal */
export function remainingOf(leases: readonly Lease[]): number {
    return Math.min(...leases.map((lease) => lease.remaining()));
}

/** Returns the token that the leases share, or their different tokens joined by commas. @internal */
export function tokensOf(leases: readonly Lease[]): string {
    const tokens = leases.map((lease) => lease.ownerToken);
    return tokens.length === 1 ? (tokens[0] as string) : [...new Set(tokens)].join(",");
}

/** Pairs each name with its token, in the order in which to release them. `tokens` is as for {@link actByTokens}. @internal */
export function withTokens(names: readonly string[], tokens: string): readonly { name: string; token: string }[] {
    const value = String(tokens);
    const each = value.startsWith(TOKEN_PREFIX) ? value.split(",") : [];
    return inReleaseOrder(names.map((name, at) => ({ name, token: each[at] ?? value })));
}

/**
 * Acts on locks by their tokens, as `Client.tokenAction` does.
 *
 * @param tokens The result of {@link tokensOf}, or the value of another library's lock, which may contain commas.
 * @returns For each lock that was held: for how many more ms it is certainly held.
 * @internal
 */
export async function actByTokens(
    client: Client,
    names: readonly string[],
    tokens: string,
    action: TokenAction,
    outage: number,
    time = 0,
): Promise<number[]> {
    const expiry = Math.max(time, MIN_TTL);
    const calls = withTokens(names, tokens).map(({ name, token }) =>
        client.tokenAction(name, token, action, expiry, outage),
    );
    return (await Promise.all(calls)).filter((safe) => safe !== false);
}

/** Releases leases, and returns how many were still held. @internal */
export async function releaseAll(leases: readonly Lease[]): Promise<number> {
    const releases = inReleaseOrder(leases).map((lease) => lease.release().then(() => true, falseIfLost));
    return (await Promise.all(releases)).filter(Boolean).length;
}

function falseIfLost(error: unknown): false {
    if (error instanceof LockLostError) {
        return false;
    }
    throw error;
}
