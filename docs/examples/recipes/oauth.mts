// oauth.py says how this recipe works, and what can go wrong. Give `refresh` no abort signal.

import { setTimeout as sleep } from "node:timers/promises";
import { fenced } from "fencelock";
import { locks, redis } from "./clients.mts";

type Refresh = (token: string) => Promise<{ access_token: string; refresh_token?: string; expires_in?: number }>;
const REPLACE = "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2]) end";
const isFresh = (tokens: { expires_at: number; margin?: number }) => Date.now() / 1000 < tokens.expires_at - (tokens.margin ?? 60);

export async function accessToken(account: string, refresh: Refresh): Promise<string> {
    const key = `oauth:${account}`;
    let tokens = JSON.parse((await redis.get(key)) as string);
    if (isFresh(tokens)) return tokens.access_token;
    const lease = await locks.lock(`refresh:${account}`, { ttl: 30_000 }).acquire({ timeout: 45_000 });
    try {
        const [old] = (await fenced(redis, lease).run(["GET", key])) as [string]; // an earlier holder may have refreshed
        tokens = JSON.parse(old);
        if (!isFresh(tokens)) {
            const askedAt = Date.now() / 1000;
            const next = await refresh(tokens.refresh_token);
            if (!next.access_token) throw new Error("the provider has sent no access token");
            tokens.access_token = next.access_token;
            tokens.refresh_token = next.refresh_token || tokens.refresh_token;
            const lifetime = Math.max(Number(next.expires_in), 0) || 300;
            tokens.expires_at = askedAt + lifetime;
            tokens.margin = Math.min(60, lifetime / 10);
            await store(key, old, JSON.stringify(tokens));
        }
        return tokens.access_token;
    } finally {
        await lease.release().catch(() => {});
    }
}

async function store(key: string, old: string, next: string): Promise<unknown> {
    const replace = () => redis.eval(REPLACE, 1, key, old, next);
    for (let tries = 0; tries < 60; tries++) { // `next` has the only valid refresh token
        try {
            return await replace();
        } catch {
            await sleep(1000);
        }
    }
    return await replace();
}
