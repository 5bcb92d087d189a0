// Tests that the redlock drop-ins extend and release several resources as one.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { type Client, connect, setLog } from "fencelock";
import Redlock, { ExecutionError } from "fencelock/redlock";
import Redlock4 from "fencelock/redlock4";
import { aborted, client, LONG_TTL, memory, PATIENT, serve, server } from "./server.mjs";

serve();
setLog(() => undefined);

/** So many resources that their requests have several parts. */
const MANY = 1200;
const NO_RETRIES = { retryCount: 0 };

const namesOf = (stem: string, count: number) =>
    Array.from({ length: count }, (_, at) => `${stem}-${String(at).padStart(4, "0")}`);

/** Returns the time that each taken lock with this stem has left, in units of `LONG_TTL`, rounded up. */
async function unitsLeft(locks: Client, stem: string): Promise<number[]> {
    const taken = await locks.list(`${stem}-*`, { limit: 2 * MANY });
    return taken.map(({ holder }) => Math.ceil((holder?.remaining ?? 0) / LONG_TTL - 0.1));
}

async function connectToFile(t: TestContext): Promise<Client> {
    const folder = mkdtempSync(join(tmpdir(), "fencelock-"));
    const locks = await connect(`file:${join(folder, "locks.db")}`, PATIENT);
    t.after(() => locks.close().finally(() => rmSync(folder, { recursive: true })));
    return locks;
}

const STORES: [name: string, count: number, open: (t: TestContext) => Client | Promise<Client>][] = [
    ["Redis", 3, () => client],
    ["Redis", MANY, () => client],
    ["memory", 3, () => memory],
];
// The WebAssembly module has no file store.
if (process.env.FENCELOCK_MODULE !== "wasm") {
    STORES.push(["a file", 3, connectToFile]);
}

for (const [store, count, open] of STORES) {
    test(`all of ${count} resources are extended or none, on ${store}`, async (t) => {
        const locks = await open(t);
        const stem = `extended${count}`;
        const names = namesOf(stem, count);
        const first = await new Redlock([locks], NO_RETRIES).acquire(names, LONG_TTL);
        const second = await first.extend(3 * LONG_TTL);
        assert.ok(second.expiration > Date.now() + 2 * LONG_TTL);
        assert.deepEqual(await unitsLeft(locks, stem), new Array(count).fill(3));

        await locks.forceRelease(names[count >> 1] as string);
        await assert.rejects(second.extend(9 * LONG_TTL), ExecutionError);
        assert.deepEqual(await unitsLeft(locks, stem), new Array(count - 1).fill(3));

        const error = await second.release().catch((error) => error);
        assert.match(error.cause.message, new RegExp(`applied to: ${count - 1} of the ${count} `));
        assert.deepEqual(await unitsLeft(locks, stem), []);
    });

    test(`${count} resources can be taken again after their release, on ${store}`, async (t) => {
        const redlock = new Redlock([await open(t)], NO_RETRIES);
        for (let round = 0; round < 3; round++) {
            const lock = await redlock.acquire(namesOf(`again${count}`, count), LONG_TTL);
            assert.equal(lock.resources.length, count);
            await lock.release();
        }
    });

    test(`calls on ${count} resources keep their order without being awaited, on ${store}`, async (t) => {
        const redlock = new Redlock([await open(t)], NO_RETRIES);
        const names = namesOf(`ordered${count}`, count);
        const last = names.slice(-1);
        const acquiring = redlock.acquire(names, LONG_TTL);
        await assert.rejects(redlock.acquire(last, LONG_TTL), ExecutionError);
        const lock = await acquiring;
        const calls = [lock.extend(2 * LONG_TTL), lock.release()];
        const [next] = await Promise.all([redlock.acquire(last, LONG_TTL), ...calls]);
        await next.release();
    });
}

for (const count of [3, MANY]) {
    test(`redlock 4 extends all of ${count} resources with a chosen value, or none`, async () => {
        const names = namesOf(`chosen${count}`, count);
        const [first, other, last] = [names[0], names[1], names.at(-1)];
        const ask = async (command: string) => Number((await server.command(command)).slice(1));
        const ends = () =>
            Promise.all([first, last].map(async (key) => Math.ceil((await ask(`PTTL ${key}`)) / LONG_TTL - 0.1)));
        const redlock = Object.assign(new Redlock4([client], NO_RETRIES), { _random: () => "mine,too" });
        const lock = await redlock.lock(names, LONG_TTL);
        assert.equal(lock.value, "mine,too");
        await lock.extend(3 * LONG_TTL);
        assert.deepEqual(await ends(), [3, 3]);

        await server.command(`SET ${other} theirs`);
        await assert.rejects(lock.extend(9 * LONG_TTL), Redlock4.LockError);
        assert.deepEqual(await ends(), [3, 3]);
        await assert.rejects(lock.unlock(), Redlock4.LockError);
        assert.deepEqual([await ask(`EXISTS ${first} ${last}`), await ask(`PTTL ${other}`)], [0, -1]);
    });
}

test("the extension and the release of 100 resources each run one script", async () => {
    const countScripts = async (call: () => Promise<unknown>) => {
        await server.command("CONFIG RESETSTAT");
        await call();
        const count = `local n = 0 for calls in string.gmatch(redis.call('INFO', 'commandstats'), 'cmdstat_eval%a*:calls=(%d+)') do n = n + calls end return n`;
        return await server.command(`EVAL "${count}" 0`);
    };
    const redlock = new Redlock([client], NO_RETRIES);
    const names = namesOf("counted", 100);
    let lock = await redlock.acquire(names, LONG_TTL);
    const extend = async () => {
        lock = await lock.extend(LONG_TTL);
    };
    assert.deepEqual([await countScripts(extend), await countScripts(() => lock.release())], [":1", ":1"]);
});

test("a using learns of the loss of one resource, keeps the others, and then releases them", async () => {
    const names = namesOf("used", 3);
    const using = new Redlock([client], NO_RETRIES).using(names, LONG_TTL, async (signal) => {
        await client.forceRelease("used-0001");
        await aborted(signal);
        assert.equal(await server.command("EXISTS used-0000 used-0002"), ":2");
    });
    await assert.rejects(using, ({ cause }: { cause: Error }) => /applied to: 2 of the 3 /.test(cause.message));
    assert.equal(await server.command("EXISTS used-0000 used-0002"), ":0");
});

type Extensible = {
    expiration: number;
    extend(duration: number): Promise<Extensible>;
};

const VERSIONS: Record<string, (locks: Client, names: string[]) => Promise<Extensible>> = {
    "redlock 5": (locks, names) => new Redlock([locks]).acquire(names, 10 * LONG_TTL),
    "redlock 4": (locks, names) => new Redlock4([locks]).lock(names, 10 * LONG_TTL),
};

for (const [version, acquire] of Object.entries(VERSIONS)) {
    test(`the expiration of ${version} is never later than the key's`, async () => {
        const names = namesOf(`shortened ${version}`, 2);
        const isEarly = (lock: Extensible) => lock.expiration <= Date.now() + LONG_TTL;
        const lock = await acquire(client, names);
        await assert.rejects(lock.extend(Number.NaN));
        assert.ok(!isEarly(lock));
        // The response to the second call may never come, and its request follows that of the first.
        const [longer, shorter] = [lock.extend(20 * LONG_TTL), lock.extend(LONG_TTL)];
        assert.ok(isEarly(lock));
        assert.ok(isEarly(await longer));
        const last = await shorter;
        assert.ok(isEarly(last) && last.expiration > Date.now());
        await client.forceRelease(names[1] as string);
        await assert.rejects(last.extend(LONG_TTL));
        assert.equal(last.expiration, 0);
    });
}

test("reading each token of a using takes no longer in a larger set", async () => {
    const READS = 1000;
    const costOf = (count: number) =>
        new Redlock([memory]).using(namesOf(`tokens${count}`, count), LONG_TTL, async (_, context) => {
            const before = process.cpuUsage();
            for (let at = 0; at < READS; at++) {
                assert.ok(context.lock.fences[context.lock.resources[at % count] as string]);
            }
            const { user, system } = process.cpuUsage(before);
            return user + system;
        });
    const [small, large] = [await costOf(2), await costOf(READS)];
    assert.ok(large < 5 * small, `${small} and ${large} µs`);
});
