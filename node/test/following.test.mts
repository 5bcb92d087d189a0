// Tests how `election.watch` iterates and ends.

import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { test } from "node:test";
import { connect } from "fencelock";
import { client, LONG_TTL, run, serve, server } from "./server.mjs";

serve();

test("a watch yields the present state, and then each change", async () => {
    const { signal } = new AbortController();
    const election = client.election("followed", { label: "host-7", ttl: LONG_TTL, outlastOutage: true });
    const watch = election.watch({ signal });
    assert.deepEqual(await watch.next(), { value: null, done: false });
    const [{ value: leader }, lead] = await Promise.all([watch.next(), election.campaign()]);
    assert.deepEqual([leader?.label, leader?.fence], ["host-7", lead.fence]);
    const [{ value: nobody }] = await Promise.all([watch.next(), lead.release()]);
    assert.equal(nobody, null);
    assert.equal(getEventListeners(signal, "abort").length, 0);
});

test("a watch ends with its signal's reason, and when the client is closed", async () => {
    const reason = new Error("enough");
    const aborted = client.election("ended").watch({ signal: AbortSignal.abort(reason) });
    await assert.rejects(aborted.next(), reason);
    const own = await connect(server.url);
    const watch = own.election("ended").watch();
    await watch.next();
    await Promise.all([assert.rejects(watch.next(), { name: "ClosedError" }), own.close()]);
});

test("a watch keeps the process alive only while it waits", async () => {
    const program = `import { connect } from "fencelock";
        const election = (await connect()).election("alive");
        for await (const _ of election.watch()) break;
        const controller = new AbortController();
        const watch = election.watch({ signal: controller.signal });
        await watch.next();
        setTimeout(() => controller.abort("aborted"), 50).unref();
        await watch.next().catch(console.log);`;
    const { code, output, errors } = await run(server.url, program);
    assert.deepEqual([code, output], [0, "aborted\n"], errors);
});

test("wrong options are refused at once", () => {
    const invalid = { name: "InvalidArgumentError" };
    for (const options of [5, { timeout: 5 }, { signal: true }, new AbortController().signal]) {
        assert.throws(() => client.election("a").watch(options as never), invalid);
    }
    assert.throws(() => client.election("a", { outlastOutage: 1 as never }), invalid);
});
