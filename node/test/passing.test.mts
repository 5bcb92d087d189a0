// Tests how `detach` and `adopt` fit into scopes, signals and options.

import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { client, LONG_TTL, serve } from "./server.mjs";

serve();

const ttl = LONG_TTL;

test("the end of a scope leaves a detached lease alone, and reports no loss", async () => {
    let signal: AbortSignal | undefined;
    const first = await client.lock("scoped", { ttl }).using((lease) => {
        signal = lease.signal;
        return lease.detach();
    });
    let second: string;
    {
        await using lease = await client.adopt(first, { ttl, confirmRelease: false });
        second = await lease.detach({ keep: 2 * ttl });
        assert.deepEqual([lease.isHeld(), lease.lostReason()], [false, null]);
        await assert.rejects(lease.release(), { name: "NotHeldError" });
        await assert.rejects(lease.detach(), { name: "NotHeldError" });
    }
    assert.ok(((await client.inspect("scoped")).holder?.remaining ?? 0) > ttl);
    await (await client.adopt(second)).release();
    assert.equal(signal?.aborted, false);
});

test("a lease that can't be detached stays held until the end of its scope", async () => {
    for (const [options, keep, name] of [
        [{ shared: true }, undefined, "UnsupportedError"],
        [{}, 1, "InvalidArgumentError"],
        [{}, "soon", "InvalidArgumentError"],
    ] as const) {
        await client.lock("kept", { ttl, ...options }).using(async (lease) => {
            await assert.rejects(lease.detach({ keep: keep as number }), { name });
            assert.ok(lease.isHeld());
        });
        assert.equal((await client.inspect("kept")).holder, null);
    }
});

test("an adopted lease has its options and an ordinary lock, and nothing shows the text", async () => {
    const text = await (await client.lock("adopted", { ttl }).acquire()).detach();
    const lease = await client.adopt(text, { ttl, label: "worker" });
    assert.equal((await client.inspect("adopted")).holder?.label, "worker");
    const errors = await Promise.all(
        [client.adopt(text), client.adopt(`${text}!`), client.adopt(text, { slots: 2 }), client.adopt(5 as never)].map(
            (adopting) => adopting.catch((error) => error),
        ),
    );
    const names = errors.map(({ name }) => name);
    assert.deepEqual(names, ["LockLostError", "InvalidArgumentError", "UnsupportedError", "InvalidArgumentError"]);
    assert.ok(!inspect([lease, lease.lock, errors], { depth: null, showHidden: true }).includes(text));
    await lease.release();
    await (await lease.lock.acquire()).release();
    await (await client.lock("adopted", { ttl, label: "worker" }).acquire()).release();
});
