// A smoke test of the native module on Windows. scripts/test/windows.sh runs it under Wine, with a server in FENCELOCK_URL.
// With the argument `exit`, the process ends while it releases a lease. With `look`, it expects that lock to be free.

import assert from "node:assert/strict";
import { once } from "node:events";
import { isMainThread, Worker } from "node:worker_threads";
import { connect } from "../dist/index.mjs";

const HANG_LIMIT = 60_000;

const client = await connect();
const step = isMainThread ? process.argv[2] : "exit";
const left = await client.lock("left", { ttl: 600_000 }).acquire({ timeout: HANG_LIMIT });
if (step === "exit") {
    process.on("exit", () => void left.release());
    process.exit();
}
await left.release();
if (step === undefined) {
    const lock = client.lock("smoke");
    const first = await lock.acquire();
    const waiting = lock.acquire();
    await assert.rejects(lock.acquire({ signal: AbortSignal.timeout(50) }));
    await first.release();
    const second = await waiting;
    assert.ok(second.fence > first.fence);
    const lost = once(second.signal, "abort");
    const alive = setInterval(() => {}, 1000);
    await client.forceRelease("smoke");
    await lost;
    clearInterval(alive);

    await once(new Worker(new URL(import.meta.url)), "exit");
    await (await client.lock("left").acquire({ timeout: HANG_LIMIT })).release();
}
console.log("ok");
