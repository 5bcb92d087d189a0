// Tests that fencelock leaves Node's promise hooks off. They slow down every `await` of the process.

import assert from "node:assert/strict";
import { test } from "node:test";
import { LONG_TTL, LONG_WAIT, PATIENT, run, serve, server } from "./server.mjs";

serve();

/** Runs a program in its own process, as the test runner enables hooks. It has `areHooksOn()`. Returns its output. */
async function outputOf(program: string): Promise<string> {
    // Only the hooks give each continuation an async id.
    const start = `import { executionAsyncId } from "node:async_hooks";
        async function areHooksOn() {
            await undefined;
            const first = executionAsyncId();
            await undefined;
            return executionAsyncId() !== first;
        }`;
    const { code, output, errors } = await run(server.url, `${start}\n${program}`, "--expose-gc");
    assert.equal(code, 0, errors);
    return output;
}

test("no body of a using(), a recipe or a drop-in runs with promise hooks, nor does the code after it", async () => {
    const program = `import { createHook } from "node:async_hooks";
        import { connect } from "fencelock";
        import { Mutex } from "fencelock/redis-semaphore";
        import Redlock from "fencelock/redlock";
        import Redlock4 from "fencelock/redlock4";
        const client = await connect(undefined, ${JSON.stringify(PATIENT)});
        const [a, b] = ["a", "b"].map((name) => client.lock(name, { ttl: ${LONG_TTL} }));
        const show = async () => console.log(await areHooksOn());
        await a.using(show);
        await a.using(() => a.using(show)).catch(({ name }) => console.log(name));
        await client.lockAll([a, b]).using(show);
        await client.once("job", "tick", { ttl: ${LONG_TTL} }, show);
        await new Redlock([client]).using(["c"], 300_000, show);
        await (await new Redlock4([client]).lock("d", 300_000)).unlock();
        await new Mutex(client, "e").acquire();
        await show();
        createHook({ init() {} }).enable();
        await show();`;
    const expected = ["false", "WouldDeadlockError", "false", "false", "false", "false", "true", ""];
    assert.deepEqual((await outputOf(program)).split("\n"), expected);
});

test("a DistributedLock knows its holder without promise hooks, also after a garbage collection", async () => {
    const program = `import { setImmediate } from "node:timers/promises";
        import { connect, DistributedLock } from "fencelock";
        const client = await connect(undefined, ${JSON.stringify(PATIENT)});
        async function job() {
            const lock = new DistributedLock("f", { client, ttl: ${LONG_TTL}, timeout: ${LONG_WAIT} });
            for (const _ of ["first", "second"]) {
                await lock.acquire();
                for (let round = 0; round < 3; round++) await setImmediate(gc());
                console.log(await areHooksOn());
                await lock.release();
            }
        }
        for (const _ of ["first", "second"]) {
            await job();
        }`;
    assert.equal(await outputOf(program), "false\n".repeat(4));
});
