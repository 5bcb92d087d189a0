// Node's contenders for bench/sets.py: `sets.mjs fencelock|redlock|drop-in CLIENTS URL`.

import assert from "node:assert/strict";
import { setTimeout as pause } from "node:timers/promises";
import { Redis } from "ioredis";
import { answer, now, say, url } from "./serve.mjs";

const [library, clientCount] = process.argv.slice(2);
// Without its native module, fencelock would silently fall back to WebAssembly.
process.env.FENCELOCK_MODULE = "native";

const connectFencelock = async () => (await import("../../../node/dist/index.mjs")).connect(url);

/** Makes a client, and returns its function that runs `work` under the locks of `names`. */
async function connectScope() {
    if (library === "fencelock") {
        const client = await connectFencelock();
        return (names, work) =>
            client.lockAll(names.map((name) => client.lock(name))).using((leases) => {
                assert.equal(leases.length, names.length);
                return work();
            });
    }
    const path = library === "redlock" ? "redlock" : "../../../node/dist/drop-ins/redlock.mjs";
    const { default: Redlock } = await import(path);
    // Given clients of ioredis, all drop-ins of this process would share one fencelock client.
    const client = library === "redlock" ? new Redis(url) : await connectFencelock();
    const redlock = new Redlock([client], { retryCount: -1, retryDelay: 10, retryJitter: 5 });
    return (names, work) => redlock.using(names, 10_000, work);
}

async function takeSets(scope, kind, [prefix, size, until, holdMs]) {
    const moments = [];
    do {
        const number = kind === "free" ? moments.length : 0;
        const names = Array.from({ length: Number(size) }, (_, i) => `${prefix}-${number}-${i}`);
        moments.push(now());
        await scope(names, async () => {
            moments.push(now());
            if (Number(holdMs) > 0) {
                await pause(Number(holdMs));
            }
            moments.push(now());
        });
        moments.push(now());
    } while (now() < BigInt(until));
    return moments;
}

async function runTurn(active, kind, words) {
    const moments = await Promise.all(active.map((scope) => takeSets(scope, kind, words)));
    say(`ok ${moments.flat().join(" ")}`);
}

const scopes = await Promise.all(Array.from({ length: Number(clientCount) }, connectScope));
await answer({
    hello: () => say("ok"),
    free: (...words) => runTurn(scopes.slice(0, 1), "free", words),
    contended: (...words) => runTurn(scopes, "contended", words),
});
process.exit();
