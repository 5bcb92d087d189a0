// Tests the drop-ins for redlock, also together with the real libraries.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { after, before, test } from "node:test";
import { Redlock as OldSesame } from "@sesamecare-oss/redlock";
import { connect, InvalidArgumentError, setLog, UnavailableError } from "fencelock";
import Redlock, { ExecutionError, Lock, ResourceLockedError, Redlock as Sesame } from "fencelock/redlock";
import Redlock4 from "fencelock/redlock4";
import { Redis } from "ioredis";
import {
    aborted,
    block,
    client,
    eventually,
    LONG_TTL,
    LONG_WAIT,
    RENEWED_TTL,
    run,
    runBlocking,
    serve,
    server,
    startServer,
} from "./server.mjs";

const require = createRequire(import.meta.url);
// The exports of redlock hide its types.
const Old: typeof Redlock = require("redlock").default;
const ONCE = { retryCount: 0 };

serve();
let redis: Redis;
let redlock: Redlock;

before(async () => {
    await eventually(() => server, "the server's start");
    redis = new Redis(server.url);
    redlock = new Redlock([redis], ONCE);
    setLog(() => undefined);
});

after(() => redis.disconnect());

const waitForWaiter = (name: string) => eventually(async () => (await client.inspect(name)).waiters > 0, "the wait");

test("import and require give the same exports", async () => {
    assert.deepEqual({ ...(await import("fencelock/redlock")) }, { ...require("fencelock/redlock") });
    assert.equal(require("fencelock/redlock4"), Redlock4);
});

test("old and new locks exclude each other", async () => {
    const [old, ours] = [new Old([redis], ONCE), redlock];
    for (const [holder, other] of [
        [old, ours],
        [ours, old],
    ] as const) {
        const lock = await holder.acquire(["a", "b"], LONG_TTL);
        await assert.rejects(other.acquire(["c", "b"], LONG_TTL), { name: "ExecutionError" });
        await eventually(async () => (await redis.exists("c")) === 0, "the release of the free resource");
        await lock.release();
        await holder.using(["a"], LONG_TTL, () =>
            assert.rejects(other.acquire(["a"], LONG_TTL), { name: "ExecutionError" }),
        );
    }
});

test("a lock can be acquired, extended and released, and a stale one changes nothing", async () => {
    const first = await redlock.acquire(["d", "d"], 60_000);
    assert.equal(await redis.get("d"), first.value);
    assert.equal(first.fence, (await client.inspect("d")).holder?.fence);
    assert.ok(first.expiration > Date.now() && first.expiration < Date.now() + 59_500);
    const second = await first.extend(600_000);
    assert.deepEqual([first.expiration, second.value, second.fence], [0, first.value, first.fence]);
    assert.ok((await redis.pttl("d")) > 60_000 && second.expiration > Date.now() + 60_000);
    await assert.rejects(first.extend(1000), { name: "ExecutionError", message: /already-expired/ });
    await first.release();
    assert.equal(await redis.exists("d"), 0);
    await redis.set("d", "next");
    await assert.rejects(second.extend(1000), ExecutionError);
    await assert.rejects(second.release(), ExecutionError);
    assert.equal(await redis.get("d"), "next");
});

test("a taken resource is a vote and an event, and a waiter gets it at the release", async () => {
    const held = await redlock.acquire(["e"], LONG_TTL);
    const events: unknown[] = [];
    redlock.once("error", (error) => events.push(error));
    const error = await redlock.acquire(["e"], LONG_TTL, { retryCount: 2, retryDelay: 5 }).catch((error) => error);
    assert.ok(error instanceof ExecutionError && events[0] instanceof ResourceLockedError);
    assert.equal(error.attempts.length, 3);
    assert.equal((await error.attempts[0])?.votesAgainst.get(redis), events[0]);
    // With this delay, polling would outlast the hang limit.
    const waiting = redlock.acquire(["e"], LONG_TTL, { retryCount: -1, retryDelay: LONG_WAIT });
    await waitForWaiter("e");
    await held.release();
    assert.ok(((await waiting).fence as number) > (held.fence as number));
});

test("all resources have their full duration after a wait for one of them", async () => {
    const held = await redlock.acquire(["f2"], LONG_TTL);
    const waiting = redlock.acquire(["f1", "f2"], LONG_TTL, { retryCount: -1 });
    await waitForWaiter("f2");
    assert.ok((await redis.pttl("f1")) <= 10_000, "a waiter that is killed would keep f1");
    await held.release();
    await waiting;
    assert.ok((await redis.pttl("f1")) > LONG_TTL / 4);
});

test("a lock outlasts its process, expires without a warning, and can be released elsewhere", async () => {
    const program = `import { connect } from "fencelock";
        import Redlock from "fencelock/redlock";
        const client = await connect();
        const redlock = new Redlock([client]);
        const kept = await redlock.acquire(["short"], 1000);
        console.log((await redlock.acquire(["g", "h"], ${LONG_TTL})).value);
        await redlock.acquire(["short"], ${LONG_TTL}, { retryCount: -1 });
        await kept.release().catch(({ name }) => console.log(name));`;
    const { output, errors } = await run(server.url, program);
    const [value, failure] = output.split("\n") as [string, string];
    assert.deepEqual([errors, failure, await redis.exists("g", "h")], ["", "ExecutionError", 2]);
    await new Lock(redlock, ["g", "h"], value, [], Date.now() + LONG_TTL).release();
    assert.equal(await redis.exists("g", "h"), 0);
});

test("using renews, returns the result, and releases", async () => {
    const result = await redlock.using(["i"], RENEWED_TTL, async (signal, context) => {
        const { expiration, value } = context.lock;
        assert.equal(await redis.get("i"), value);
        await eventually(() => context.lock.expiration > expiration + 500, "a renewal");
        return signal.aborted;
    });
    assert.deepEqual([result, await redis.exists("i")], [false, 0]);
    await assert.rejects(
        redlock.using(["i"], LONG_TTL, ONCE, () => Promise.reject(new RangeError())),
        RangeError,
    );
    assert.equal(await redis.exists("i"), 0);
});

test("a loss aborts the signal, and using rejects after the routine", async () => {
    let reported: unknown;
    const using = redlock.using(["j", "k"], LONG_TTL, async (signal) => {
        await client.forceRelease("k");
        await aborted(signal);
        reported = signal.error;
    });
    await assert.rejects(using, ExecutionError);
    assert.ok(reported instanceof ExecutionError);
    assert.equal(await redis.exists("j"), 0);
});

test("using calls acquire and release, and the engine renews", async () => {
    const calls: string[] = [];
    class Traced extends Redlock {
        override acquire(...given: Parameters<Redlock["acquire"]>) {
            calls.push("acquire");
            return super.acquire(...given);
        }
        override release(lock: Lock) {
            calls.push("release");
            return super.release(lock);
        }
    }
    await new Traced([redis]).using(["o"], RENEWED_TTL, async (_, context) => {
        const { expiration } = context.lock;
        await eventually(() => context.lock.expiration > expiration + 500, "a renewal");
        assert.equal(context.extensions, 0);
    });
    assert.deepEqual([calls, await redis.exists("o")], [["acquire", "release"], 0]);
});

test("using extends the lock of an acquire that drops the settings, and sees its loss", async () => {
    class Prefixed extends Redlock {
        override acquire(resources: string[], duration: number) {
            return super.acquire([`app:${resources[0]}`], duration);
        }
    }
    const prefixed = new Prefixed([redis], { automaticExtensionThreshold: RENEWED_TTL });
    let extensions = 0;
    const using = prefixed.using(["p"], 2 * RENEWED_TTL, async (signal, context) => {
        await eventually(() => context.extensions > 0 || signal.aborted, "an extension");
        extensions = context.extensions;
        await redis.del("app:p");
        await aborted(signal);
    });
    await assert.rejects(using, ExecutionError);
    assert.ok(extensions > 0);
});

test("using follows the stubs of a test", async (t) => {
    const [stubbed, release] = [new Redlock([{} as never]), t.mock.fn(async () => undefined)];
    const acquire = t.mock.method(stubbed, "acquire", () => Promise.reject(new RangeError()));
    await assert.rejects(
        stubbed.using(["q"], LONG_TTL, async () => assert.fail("the routine ran")),
        RangeError,
    );
    acquire.mock.mockImplementation(async () => ({ release }) as never);
    assert.deepEqual([await stubbed.using(["q"], LONG_TTL, async () => 7), release.mock.callCount()], [7, 1]);
    // A lock whose release does nothing must not be renewed for ever.
    const keeping = new Redlock([redis]);
    t.mock.method(keeping, "release", release);
    await keeping.using(["q"], RENEWED_TTL, async () => undefined);
    await eventually(async () => (await redis.exists("q")) === 0, "the expiry");
});

test("retryJitter lengthens the wait if it exceeds retryDelay", async () => {
    const held = await redlock.acquire(["r"], LONG_TTL);
    const settings = { retryCount: 4, retryDelay: 0, retryJitter: 200 };
    const begun = performance.now();
    const calls = [redlock.acquire(["r"], LONG_TTL, settings), new Redlock4([redis], settings).lock("r", LONG_TTL)];
    const waits = await Promise.all(
        calls.map((call) =>
            call.then(
                () => 0,
                () => performance.now() - begun,
            ),
        ),
    );
    assert.ok(Math.min(...waits) > 190, `${waits}`);
    await held.release();
});

test("the list of resources may be empty, or contain values that are not strings", async () => {
    assert.equal(await redlock.using([], LONG_TTL, async () => 7), 7);
    await (await (await redlock.acquire([], LONG_TTL)).extend(LONG_TTL)).release();
    await (await new Redlock4([redis]).lock([], LONG_TTL)).unlock();
    const lock = await redlock.acquire([17, "17", Buffer.from("s"), { toString: () => "t" }] as never, LONG_TTL);
    assert.deepEqual([await redis.exists("17", "s", "t"), typeof lock.fence], [3, "number"]);
    await lock.release();
    await assert.rejects(redlock.acquire([undefined as never], LONG_TTL), /a resource is missing/);
});

test("a string in place of redlock 5's array is refused, and so is a collection as a name", async () => {
    const redlock = new Redlock([redis], ONCE);
    const refusal = { name: "InvalidArgumentError", message: /write acquire\(\["invoice"\], duration\)/ };
    await assert.rejects(redlock.acquire("invoice" as never, LONG_TTL), refusal);
    await assert.rejects(
        redlock.using("invoice" as never, LONG_TTL, async () => assert.fail()),
        refusal,
    );
    await assert.rejects(redlock.acquire(new Set(["a"]) as never, LONG_TTL), /no array/);
    await assert.rejects(redlock.acquire([["a", "b"]] as never, LONG_TTL), /is a collection/);
    await assert.rejects(new Redlock4([redis], ONCE).lock(new Set(["a"]) as never, LONG_TTL), /is a collection/);
});

test("a server that is down gives the library's errors", async () => {
    const gone = await startServer();
    const servers = [await connect(gone.url)];
    const [five, four] = [new Redlock(servers, ONCE), new Redlock4(servers, ONCE)];
    const held = await five.acquire(["a"], LONG_TTL);
    await gone.stop();
    const isOutage = (error: Error) =>
        error instanceof ExecutionError &&
        error.cause instanceof UnavailableError &&
        error.message.endsWith(error.cause.message);
    let reported: unknown;
    four.once("clientError", (error) => {
        reported = error;
    });
    await Promise.all([
        assert.rejects(five.acquire(["b"], LONG_TTL), isOutage),
        assert.rejects(held.release(), isOutage),
        assert.rejects(four.lock("b", LONG_TTL), Redlock4.LockError),
    ]);
    assert.ok(reported instanceof UnavailableError);
    await five.quit();
});

test("the export Redlock uses the database of @sesamecare-oss/redlock", async (t) => {
    const third = new Redis({ host: "127.0.0.1", port: server.port, db: 3 });
    t.after(() => third.disconnect());
    for (const db of [0, 5]) {
        const lock = await new OldSesame([third as never], { db }).acquire(["l"], LONG_TTL);
        await assert.rejects(new Sesame([third], { ...ONCE, db }).acquire(["l"], LONG_TTL), ExecutionError);
        await (await new Redlock([third], ONCE).acquire(["l"], LONG_TTL)).release();
        await lock.release();
    }
    assert.throws(() => new Sesame([third]), /database 3.*db: 0/);
    assert.throws(() => new Redlock([third], { db: 1 }), /import \{ Redlock \}/);
});

test("unsafe and unsupported arguments are refused", async () => {
    const other = new Redis({ host: "127.0.0.1", port: server.port, lazyConnect: true });
    assert.throws(() => new Redlock([redis, other]), /not a majority/);
    assert.throws(() => new Redlock([]), /at least one/);
    assert.throws(() => new Redlock([redis], {}, { acquireScript: String } as never), /scripts/);
    await assert.rejects(redlock.acquire(["m"], 1.5), /integer/);
    const lock = await redlock.acquire(["m"], LONG_TTL);
    for (const duration of [0, -1, Number.POSITIVE_INFINITY]) {
        await assert.rejects(redlock.acquire(["m2"], duration), InvalidArgumentError);
        await assert.rejects(lock.extend(duration), InvalidArgumentError);
    }
    await lock.release();
});

test("old and new processes extend and release each other's locks", async () => {
    const old = new Old([redis], ONCE);
    for (const [first, second] of [
        [old, redlock],
        [redlock, old],
    ] as const) {
        const lock = await second.extend(await first.acquire(["u", "v"], LONG_TTL), 10 * LONG_TTL);
        await assert.rejects(redlock.acquire(["v"], LONG_TTL), ExecutionError);
        assert.ok((await redis.pttl("v")) > LONG_TTL, "[broken promise] an attempt has undone the extension");
        await second.release(lock);
        assert.equal(await redis.exists("u", "v"), 0);
    }
});

test("a replaced _random chooses the value", async () => {
    const _random = () => "job,17";
    await Object.assign(new Redlock([redis]), { _random }).using(["w", "x"], LONG_TTL, async () => {
        assert.deepEqual(await redis.mget("w", "x"), ["job,17", "job,17"]);
    });
    const lock = await Object.assign(new Redlock4([redis]), { _random }).lock("w", LONG_TTL);
    assert.equal(await redis.get("w"), "job,17");
    await lock.unlock();
});

test("the wait continues if a grant expires while the event loop is blocked", async () => {
    await redis.set("y", "other");
    const waiting = redlock.acquire(["y"], 500, { retryCount: -1 });
    await waitForWaiter("y");
    runBlocking(
        server.url,
        `(await import("node:net")).connect(${server.port}, "127.0.0.1").end("DEL y\\r\\n").resume();`,
    );
    block(2000);
    const resumed = Date.now();
    assert.ok((await waiting).expiration > resumed, "[broken promise] the lock has expired");
});

test("a waiting using holds its free resources only briefly, and then has its full duration", async () => {
    const held = await redlock.acquire(["z2"], LONG_TTL);
    const using = redlock.using(["z1", "z2"], LONG_TTL, { retryCount: -1 }, () =>
        Promise.all([redis.pttl("z1"), redis.pttl("z2")]),
    );
    await waitForWaiter("z2");
    const during = await redis.pttl("z1");
    await held.release();
    assert.ok(Math.min(...(await using)) > LONG_TTL / 2);
    assert.ok(during <= 10_000, "a waiter that is killed would keep z1");
});

test("version 4 counts the attempts of a wait, and shortens a lock of more than a day", async () => {
    const four = new Redlock4([redis], { retryCount: -1, retryDelay: 10, retryJitter: 0 });
    await redis.set("day", "other");
    const waiting = four.lock("day", 25 * 3_600_000);
    await waitForWaiter("day");
    await redis.pexpire("day", 100);
    const lock = await waiting;
    assert.ok(lock.attempts > 5 && (await redis.pttl("day")) > 24 * 3_600_000, `${lock.attempts}`);
    await lock.extend(LONG_TTL);
    assert.ok((await redis.pttl("day")) <= LONG_TTL && lock.expiration < Date.now() + LONG_TTL);
});

test("version 4 supports promises and callbacks", async () => {
    const four = new Redlock4([redis], ONCE);
    const lock: Redlock4.Lock = await four.lock("n", 60_000);
    await assert.rejects(new Old([redis], ONCE).acquire(["n"], LONG_TTL));
    const refusal = await new Promise((resolve) => four.lock("n", LONG_TTL, resolve));
    assert.ok(refusal instanceof Redlock4.LockError && refusal.attempts === 1);
    assert.equal(await lock.extend(600_000), lock);
    assert.ok((await redis.pttl("n")) > 60_000 && (lock.fence as number) > 0);
    assert.equal(await new Promise((resolve) => lock.unlock(resolve)), null);
    await assert.rejects(lock.unlock(), Redlock4.LockError);
    await assert.rejects(lock.extend(1000), { attempts: 0 });
});

test("a waiter requests a short lease, and then gets its full duration", async () => {
    const hour = 3_600_000;
    const holder = await redlock.acquire(["long"], hour);
    const waiting = redlock.acquire(["long"], hour, { retryCount: -1 });
    await waitForWaiter("long");
    const entries = Object.entries(await redis.hgetall("{long}:fl:w")).filter(([token]) => token.startsWith("fl1-"));
    await holder.release();
    const lock = await waiting;
    const requestedTtls = entries.map(([, entry]) => entry.split(" ")[1]);
    assert.deepEqual(requestedTtls, ["10000"]);
    assert.ok((await redis.pttl("long")) > hour - LONG_TTL && lock.expiration > Date.now() + hour * 0.9);
    await lock.release();
    assert.equal(await redis.exists("long"), 0);
});

test("an extension of several resources stays ahead of a later call, however short it is", async () => {
    const lock = await redlock.acquire(["ahead-1", "ahead-2"], LONG_TTL);
    const [, longer] = await Promise.all([lock.extend(999), lock.extend(LONG_TTL)]);
    assert.ok((await redis.pttl("ahead-1")) > 999 && (await redis.pttl("ahead-2")) > 999);
    await longer.release();
    await redlock.using(["ahead-1", "ahead-2"], LONG_TTL, async (_, context) => {
        const { lock } = context;
        await Promise.all([lock.extend(2 * LONG_TTL), lock.release()]);
        context.lock = await redlock.acquire(["ahead-1"], LONG_TTL);
    });
});

test("an extension that finds a resource lost leaves the others their whole expiry", async () => {
    const day = 86_400_000;
    const lock = await redlock.acquire(["kept", "gone"], day);
    await redis.del("gone");
    await assert.rejects(lock.extend(2 * day), ExecutionError);
    assert.ok(Math.abs((await redis.pttl("kept")) - day) < LONG_TTL);
});
