// Tests that the requests of several locks are sent together.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { LockLostError } from "fencelock";
import Redlock, { ExecutionError } from "fencelock/redlock";
import { client, eventually, LONG_TTL, sendCommand, serve, server } from "./server.mjs";

serve();

const lockAll = (...names: string[]) => client.lockAll(names.map((name) => client.lock(name, { ttl: LONG_TTL })));
const send = (command: string) => sendCommand(server.port, command);
const ask = async (command: string) => Number(/-?\d+/.exec(await send(command))?.[0]);

test("using starts all releases before the first response", async () => {
    let held: Promise<boolean[]> | undefined;
    await lockAll("b", "c", "a").using(async (leases) => {
        await send(`CLIENT PAUSE ${LONG_TTL} WRITE`);
        held = nextTurn()
            .then(() => leases.map((lease) => lease.isHeld()))
            .finally(() => send("CLIENT UNPAUSE"));
    });
    assert.deepEqual(await held, [false, false, false]);
});

test("after a loss, using rejects at once, and the later locks last until the body ends", async () => {
    let finish: (value?: unknown) => void = () => undefined;
    const finished = new Promise((resolve) => {
        finish = resolve;
    });
    const using = lockAll("d", "e", "f").using(() => client.forceRelease("e").then(() => finished));
    await assert.rejects(using, (error) => error instanceof LockLostError && error.lock === "e");
    await eventually(async () => (await ask("EXISTS d")) === 0, "the first release");
    assert.equal(await ask("EXISTS f"), 1);
    finish();
    await eventually(async () => (await ask("EXISTS f")) === 0, "the last release");
});

test("redlock extends in one round trip, and undoes that after a loss", async (context) => {
    const first = await new Redlock([client]).acquire(["g", "h", "i"], LONG_TTL);
    const requests = context.mock.method(client as unknown as { tokenAction(): unknown }, "tokenAction");
    const extending = first.extend(2 * LONG_TTL);
    const beforeAnyResponse = requests.mock.callCount();
    const second = await extending;
    assert.equal(requests.mock.callCount(), beforeAnyResponse);

    await send("DEL h");
    await assert.rejects(second.extend(100 * LONG_TTL), ExecutionError);
    for (const name of ["g", "i"]) {
        const left = await ask(`PTTL ${name}`);
        assert.ok(left > LONG_TTL && left < 3 * LONG_TTL, `${name} has ${left} ms left`);
    }
});
