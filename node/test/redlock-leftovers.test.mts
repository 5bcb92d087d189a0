// Tests what untyped code that has moved from redlock finds on a lease, and on the leases of a set.

import assert from "node:assert/strict";
import { test } from "node:test";
import { LockLostError, setLog, UnsupportedError } from "fencelock";
import { aborted, client, eventually, LONG_TTL, run, serve, server } from "./server.mjs";

serve();
setLog(() => undefined);

interface Leftovers {
    aborted: boolean;
    error: unknown;
    expiration: number;
    extend(duration: number): Promise<unknown>;
}

const untyped = (held: object) => held as Leftovers;
const lockOf = (name: string) => client.lock(name, { ttl: LONG_TTL });

const LOCKS = {
    lease: lockOf,
    set: (name: string) => client.lockAll([lockOf(`${name}-other`), lockOf(name)]),
};

function assertLost(held: object): void {
    assert.equal(untyped(held).aborted, true);
    assert.ok(untyped(held).error instanceof LockLostError, String(untyped(held).error));
    assert.equal(untyped(held).expiration, 0);
}

for (const [kind, create] of Object.entries(LOCKS)) {
    test(`redlock's members of a ${kind} say that it is held, and report no loss after its release`, async () => {
        const held = await create(`held-${kind}`).acquire();
        const earliest = Date.now() + LONG_TTL / 2;
        const { expiration } = untyped(held);
        assert.ok(earliest < expiration && expiration <= Date.now() + LONG_TTL, String(expiration));
        assert.equal(untyped(held).aborted, false);
        assert.equal(untyped(held).error, undefined);
        await held.release();
        assert.deepEqual([untyped(held).aborted, untyped(held).error], [false, undefined]);
        assert.deepEqual([held.signal.aborted, held.signal.reason], [false, undefined]);
        assert.equal(untyped(held).expiration, 0);
    });

    test(`redlock's members of a ${kind} report a loss, and the end of its scope still throws it`, async () => {
        const held = await create(`lost-${kind}`).acquire();
        await client.forceRelease(`lost-${kind}`);
        await aborted(held.signal);
        assertLost(held);
        await assert.rejects(async () => await held[Symbol.asyncDispose](), LockLostError);
        assertLost(held);
    });

    test(`a routine of using() that goes on after a loss finds its ${kind} aborted`, async () => {
        let signal: object = {};
        const routine = async (held: object) => {
            signal = held;
            await client.forceRelease(`using-${kind}`);
            await eventually(() => untyped(held).aborted, "the loss");
        };
        const lock: { using(body: typeof routine): Promise<void> } = create(`using-${kind}`);
        await assert.rejects(lock.using(routine), LockLostError);
        assertLost(signal);
    });

    test(`extend() of a ${kind} fails with advice, and leaves it held`, async () => {
        await using held = await create(`extend-${kind}`).acquire();
        await assert.rejects(
            untyped(held).extend(1000),
            (error) => error instanceof UnsupportedError && /renewed in the background.*renew\(\)/.test(error.message),
        );
        assert.ok(held.isHeld());
    });

    test(`a ${kind} hides redlock's members, and keeps a program's own values of those names`, async () => {
        await using held = await create(`own-${kind}`).acquire();
        for (const name of ["aborted", "error", "expiration", "extend"]) {
            assert.ok(!Object.keys(held).includes(name), name);
            Object.assign(held, { [name]: "own" });
            assert.equal(Reflect.get(held, name), "own");
        }
    });
}

test("each of redlock's members warns once, with fencelock's spelling", async () => {
    const { output, errors } = await run(
        server.url,
        `const { connect, setLog } = await import("fencelock");
        setLog(({ message }) => console.log(message));
        const locks = await connect();
        for (const lock of [locks.lockAll(["warn-a", "warn-b"]), locks.lock("warn-a")]) {
            await lock.using((held) => [held.aborted, held.error, held.expiration, held.aborted]);
        }`,
    );
    const spellings = [...output.matchAll(/write (\S+)/g)].map(([, spelling]) => spelling);
    assert.deepEqual(spellings, ["lease.signal.aborted", "lease.signal.reason", "lease.remaining()"], errors);
});
