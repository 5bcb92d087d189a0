/**
 * What the drop-ins share. They abandon the lease of a lock with a fixed expiry, and use its token from then on. So such a lock
 * outlasts its object and its process, and expires without a warning.
 */

import { type Client, type DropInOptions, TokenAction } from "../client.js";
import { InvalidArgumentError, LockLostError, UnavailableError, UnsupportedError } from "../error.js";
import type { Lease } from "../lease.js";

/** The type of a value that the replaced libraries declare in different ways, or by a package that fencelock can't import. */
// biome-ignore lint/suspicious/noExplicitAny: no other type fits the code that was written for each of those declarations.
export type Untyped = any;

/** The timeout in ms of a wait without limit. Unlike no timeout, it also lasts through an outage. @internal */
export const ENDLESS = 365 * 86_400_000;
/** The longest delay of a timer, in ms. @internal */
export const LONGEST_DELAY = 2 ** 31 - 1;
/** The beginning of each token that the engine makes. @internal */
export const OWN_TOKEN = "fl1-";

const SHORTEST_TTL = 50;
const LONGEST_RENEWED_TTL = 3_600_000;

/** Whether an exclusive lock of this client can have a chosen token, and any expiry. @internal */
export function storesTokens(client: Client): boolean {
    return client.server.startsWith("redis");
}

/** Whether to have the engine renew an exclusive lock. It can't keep a chosen token or a very long TTL, but a timer can. @internal */
export function canRenew(client: Client, ttl: number, token: string | undefined): boolean {
    return token === undefined && (ttl <= LONGEST_RENEWED_TTL || !storesTokens(client));
}

/** Refuses a time that Redis refuses. The engine would take infinity for no expiry, and 0 for a release. @internal */
export function checkExpiry(time: number): void {
    if (!(Number.isFinite(time) && time > 0)) {
        throw new InvalidArgumentError(`the lock's duration is ${String(time)}; give a finite number of ms above 0`);
    }
}

/** Returns the options of a lock that the engine renews. Its TTL only says how long a crashed holder blocks others. @internal */
export function renewed(ttl: number): DropInOptions {
    // A time that is not positive stays as it is, so that the engine refuses it.
    return { ttl: ttl > 0 ? Math.min(Math.max(ttl, SHORTEST_TTL), LONGEST_RENEWED_TTL) : ttl };
}

/** Returns the options of a lock with a fixed expiry. @internal */
export function expiring(client: Client, expiry: number, token?: string): DropInOptions {
    checkExpiry(expiry);
    if (client.server.startsWith("zookeeper")) {
        throw new UnsupportedError(
            "ZooKeeper has no locks with a fixed expiry; use a lock that is renewed, or another server",
        );
    }
    return { expiry, token };
}

/** Returns for how many ms all leases are safe. @internal */
export function remainingOf(leases: readonly Lease[]): number {
    return Math.min(...leases.map((lease) => lease.remaining()));
}

/** Returns the token that the leases share, or their different tokens joined by commas. @internal */
export function tokensOf(leases: readonly Lease[]): string {
    return [...new Set(leases.map((lease) => lease.ownerToken))].join(",");
}

/**
 * Acts on locks by their tokens, as `Client.tokenAction` does.
 *
 * @param tokens The result of {@link tokensOf}, or the value of another library's lock, which may contain commas.
 * @returns For each lock that was held: for how many ms it is safe.
 * @internal
 */
export async function byTokens(
    client: Client,
    names: readonly string[],
    tokens: string,
    action: TokenAction,
    outage: number,
    time = 0,
): Promise<number[]> {
    const value = String(tokens);
    const each = value.startsWith(OWN_TOKEN) ? value.split(",") : [];
    const expiry = Math.max(time, SHORTEST_TTL);
    const calls = names.map((name, at) => client.tokenAction(name, each[at] ?? value, action, expiry, outage));
    return (await Promise.all(calls)).filter((safe) => safe !== false);
}

/** Releases leases as {@link releaseAll} does, but outlasts `outage` ms without the server. @internal */
export async function releaseRenewed(client: Client, leases: readonly Lease[], outage: number): Promise<number> {
    const [held, tokens] = [leases.filter((lease) => lease.isHeld()).length, tokensOf(leases)];
    try {
        return await releaseAll(leases);
    } catch (error) {
        if (!(error instanceof UnavailableError) || outage === 0) {
            throw error;
        }
    }
    // The engine repeats the first release too, which may arrive first. So this response only shows that the lock is free.
    const names = leases.map((lease) => lease.name);
    await byTokens(client, names, tokens, TokenAction.RELEASE, outage);
    return held;
}

/** Releases leases, and returns how many were still held. @internal */
export async function releaseAll(leases: readonly Lease[]): Promise<number> {
    const held = await Promise.all(leases.map(releaseOne));
    return held.filter(Boolean).length;
}

async function releaseOne(lease: Lease): Promise<boolean> {
    try {
        await lease.release();
        return true;
    } catch (error) {
        if (error instanceof LockLostError) {
            return false;
        }
        throw error;
    }
}
