// Tests that many leases, waits and worker threads leave nothing behind.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Worker } from "node:worker_threads";
import { client, eventually, LONG, LONG_TTL, PACKAGE, reportProgress, run, serve, server } from "./server.mjs";

serve();

const waiters = async (name: string) => (await client.inspect(name)).waiters;

/** Returns by how many bytes each section makes the memory grow after the warm-up. `body` is code that may use `lease` and `client`. */
async function growthPerSection(kind: "rss" | "heapUsed", warmUp: number, count: number, body = ""): Promise<number> {
    const program = `import { connect } from "fencelock";
        const client = await connect(), lock = client.lock("j", { ttl: ${LONG_TTL} });
        const usedAfter = async (count) => {
            for (let i = 0; i < count; i++) {
                const lease = await lock.acquire();
                ${body}
                await lease.release();
                // Output counts as progress for the hang limit.
                if (i % 500 === 0) console.log();
            }
            gc();
            return process.memoryUsage().${kind};
        };
        const before = await usedAfter(${warmUp});
        console.log((await usedAfter(${count})) - before);`;
    const { code, output, errors } = await run(server.url, program, "--expose-gc");
    assert.equal(code, 0, errors);
    return Number.parseInt(output, 10) / count;
}

test("many leases with signals leak no heap", async () => {
    // Measure only the heap: even without fencelock, Node keeps about 60 MiB resident for collected AbortControllers.
    const growth = await growthPerSection("heapUsed", 1000, LONG ? 8000 : 3000, "lease.signal;");
    assert.ok(growth < (LONG ? 400 : 800), `${growth} bytes for each lease`);
});

test("the signals of released leases leak no heap", async () => {
    const body = `const other = await client.lock("released").acquire();
        await other.release();
        other.signal;`;
    const growth = await growthPerSection("heapUsed", 1000, 3000, body);
    assert.ok(growth < 150, `${growth} bytes for each lease`);
});

for (const kind of ["lock", "client.lockAll([lock])"]) {
    test(`a watched lease of ${kind} is garbage-collected after its release has failed`, async () => {
        const program = `import { setImmediate } from "node:timers/promises";
            import { connect } from "fencelock";
            import { Redis } from "ioredis";
            const client = await connect(), redis = new Redis(process.env.FENCELOCK_URL);
            async function failToRelease(renew) {
                const lock = client.lock("failed", { ttl: ${LONG_TTL}, renew });
                const held = await ${kind}.acquire(), lease = held[0] ?? held;
                lease.signal.addEventListener("abort", () => lease.name);
                await redis.del("failed");
                await held.release().catch(({ name }) => console.log(name));
                return new WeakRef(lease);
            }
            const leases = [await failToRelease(false), await failToRelease(true)];
            for (let round = 0; round < 3; round++) await setImmediate().then(gc);
            console.log(leases.filter((lease) => lease.deref()).length);
            await redis.quit();`;
        const { output, errors } = await run(server.url, program, "--expose-gc");
        assert.equal(output, "LockLostError\nLockLostError\n0\n", errors);
    });
}

test("many leases leak no native memory", { skip: !LONG && "only in make test-all" }, async () => {
    // The allocator grows during the first 24,000 sections, and then stays flat.
    const growth = await growthPerSection("rss", 30_000, 20_000);
    assert.ok(growth < 800, `${growth} bytes for each lease`);
});

test("a worker that is terminated while it waits and holds leaves nothing behind", async () => {
    const rounds = LONG ? 1000 : 6;
    const lease = await client.lock("k").acquire();
    const code = `import { connect } from "fencelock";
        import { parentPort, workerData } from "node:worker_threads";
        const client = await connect(workerData);
        await client.lock("held:" + workerData, { ttl: ${LONG_TTL} }).acquire();
        parentPort.postMessage("waits");
        await client.lock("k", { ttl: ${LONG_TTL} }).acquire();`;
    const at = new URL(
        `data:text/javascript,${encodeURIComponent(code.replace('"fencelock"', JSON.stringify(`file://${PACKAGE}dist/index.mjs`)))}`,
    );
    for (let round = 0; round < rounds; round++) {
        const worker = new Worker(at, { workerData: server.url });
        await new Promise((said, failed) => worker.once("message", said).once("error", failed));
        if (round % 2 === 0) {
            await eventually(async () => (await waiters("k")) > 0, "the queued waiter");
        }
        await worker.terminate();
        reportProgress();
    }
    await eventually(async () => (await waiters("k")) === 0, "the empty queue");
    const held = await client.lock(`held:${server.url}`).acquire();
    await held.release();
    await lease.release();
});
