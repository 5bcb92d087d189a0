// idempotent.py says how this recipe works, and what can go wrong.

import { createHash } from "node:crypto";
import { fenced } from "fencelock";
import { locks, redis } from "./clients.mts";

const sha256 = (text: string) => createHash("sha256").update(text).digest("hex");

export class KeyReusedError extends Error {
    override name = "KeyReusedError";
}

export async function idempotent(key: string, request: string, handle: (id: string) => Promise<string>): Promise<string> {
    const [requestId, digest] = [sha256(key), sha256(request)];
    const record = `result:${requestId}`;
    const keep = ["EXPIRE", record, 86_400];
    const lease = await locks.lock(`request:${requestId}`, { ttl: 10_000 }).acquire({ timeout: 30_000 });
    try {
        const data = fenced(redis, lease);
        const replies = await data.run(["HSETNX", record, "digest", digest], keep, ["HMGET", record, "digest", "result"]);
        const [first, stored] = replies[2] as [string, string | null];
        if (first !== digest) throw new KeyReusedError("this key was used for another request");
        if (stored !== null) return stored;
        const result = await handle(requestId);
        await data.run(["HSET", record, "digest", digest, "result", result], keep);
        return result;
    } finally {
        await lease.release().catch(() => {});
    }
}
