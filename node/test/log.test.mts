import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { inspect } from "node:util";
import { DistributedLock } from "fencelock";
import { client, eventually, serve } from "./server.mjs";

serve();

const NAME = "Größe\u007f\u009b2J\u202e\u2028\n";
const SHOWN = String.raw`"Größe\u007f\u009b2J\u202e\u2028\n"`;

test("a warning escapes the control characters of a name", async () => {
    const lease = await client.lock(NAME).acquire();
    const warned = once(process, "warning");
    await client.forceRelease(NAME);
    await eventually(() => !lease.isHeld(), "the loss");
    const [{ message }] = await warned;
    assert.ok(message.includes(`lock=${SHOWN}`), JSON.stringify(message));
    assert.ok(inspect(lease).includes(SHOWN));
});

test("an error escapes the control characters of a name", async () => {
    await assert.rejects(new DistributedLock(NAME, { client }).release(), (error: Error) =>
        error.message.startsWith(`lock ${SHOWN}: `),
    );
});
