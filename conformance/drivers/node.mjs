// Drives fencelock's Node API: an async call for each request. See ../README.md.

import { read, readFileSync, writeSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { PassThrough } from "node:stream";
import { setTimeout as pause } from "node:timers/promises";
import { connect, FencedFile, FencelockError, fenced, measurements, setLog } from "../../node/dist/index.mjs";

const CAN = "block,cancel,discard,exact_cancel,release_twice";
const CANCELLED = Symbol("cancelled");

const clients = new Map();
const leases = new Map();
const sets = new Map();
const waits = new Map();
const watches = new Map();
const files = new Map();
// The Redis clients of `fenced`, by URL.
const redisClients = new Map();
// How many requests `changed` are waiting.
let pendingChanges = 0;
// A callback for each running job. Calling it with true fails the job, and with false finishes it.
const jobs = new Map();
// The series since the last `measurements`.
const pendingSeries = [];

const BOOTTIME = 7;

/** Returns a function that reads CLOCK_BOOTTIME, in ns. */
async function clock() {
    const time = new BigInt64Array(2);
    const toNanos = (_status) => time[0] * 1_000_000_000n + time[1];
    if (process.versions.bun !== undefined) {
        const { dlopen, ptr } = await import("bun:ffi");
        const { symbols } = dlopen("libc.so.6", { clock_gettime: { args: ["i32", "ptr"], returns: "i32" } });
        return () => toNanos(symbols.clock_gettime(BOOTTIME, ptr(time)));
    }
    if (process.versions.deno !== undefined) {
        const clock_gettime = { parameters: ["i32", "buffer"], result: "i32" };
        const { symbols } = globalThis.Deno.dlopen("libc.so.6", { clock_gettime });
        return () => toNanos(symbols.clock_gettime(BOOTTIME, time));
    }
    // Node has only CLOCK_MONOTONIC, which is the same unless the machine was suspended.
    if (process.platform === "win32") {
        return () => process.hrtime.bigint();
    }
    const uptime = Number(readFileSync("/proc/uptime", "utf8").split(" ")[0]);
    if (Math.abs(uptime - process.hrtime()[0]) > 1.5) {
        throw new Error("this machine slept since it was started: the driver can't tell CLOCK_BOOTTIME");
    }
    return () => process.hrtime.bigint();
}

const now = await clock();

const writeLine = (line) => writeSync(1, `${line}\n`);
const ok = (fields = {}) => ["ok", ...Object.entries(fields).map(([key, value]) => `${key}=${quote(value)}`)].join(" ");
const quote = (value) => encodeURIComponent(String(value));
const ms = (text) => (text === undefined ? undefined : Number(text));

function err(error) {
    const { kind, number, message, reason, retryable, ambiguous, holder } = error;
    const held = holder ? ` label=${quote(holder.label)} fence=${holder.fence ?? 0}` : "";
    const loss = reason === undefined ? "" : ` loss=${reason}`;
    const marks = `retryable=${Number(retryable)} ambiguous=${Number(ambiguous)}`;
    return `err ${kind} code=${number} message=${quote(message)}${loss}${held} ${marks}`;
}

/** Like `err`, with the lock that the error names. */
function errOfSet(error) {
    if (!(error instanceof FencelockError)) {
        throw error;
    }
    return `${err(error)} lock=${quote(error.lock ?? "")}`;
}

async function callOnSet(call) {
    try {
        await call();
        return ok();
    } catch (error) {
        return errOfSet(error);
    }
}

/** Reports that a job or a body runs, and waits for its `finish`. Returns whether it has to fail. */
function work(number, fence) {
    return new Promise((end) => {
        jobs.set(number, end);
        writeLine(`! working lease=${number} fence=${fence}`);
    });
}

const buildLock = ({ client, name, ttl, renew, max_hold: maxHold, label, min_replicas: replicas, ...kind }) =>
    clients.get(client).lock(name, {
        ttl: ms(ttl),
        renew: renew !== "0",
        maxHold: ms(maxHold),
        label: label ?? "",
        group: kind.group,
        minReplicas: Number(replicas ?? 0),
        shared: kind.shared !== undefined,
        slots: kind.slots === undefined ? undefined : Number(kind.slots),
        linger: ms(kind.linger),
        confirmRelease: kind.confirm_release !== "0",
        outlastOutage: kind.outlast_outage === "1",
    });

function leaseFields(lease) {
    const at = now();
    const { fence, replicas, slot } = lease;
    return { at, fence, remaining: Math.floor(lease.remaining() * 1e6), replicas, slot };
}

const waited = (lease) => Math.round(lease.waited * 1e6);

function storeLease(number, lease) {
    leases.set(number, lease);
    const response = ok({ ...leaseFields(lease), waited: waited(lease) });
    const { signal } = lease;
    // The listener must not refer to the lease, so that the lease can be garbage-collected.
    const report = () => writeLine(`! lost lease=${number} reason=${signal.reason.reason} at=${now()}`);
    // A signal that has aborted already fires no event.
    if (signal.aborted) {
        report();
    } else {
        signal.addEventListener("abort", report);
    }
    return response;
}

async function withAbortSignal(number, wait) {
    const controller = new AbortController();
    waits.set(number, controller);
    try {
        return await wait(controller.signal);
    } finally {
        waits.delete(number);
    }
}

/** Drops a lease, and waits until it has been garbage-collected. */
async function discard(number) {
    const known = new WeakRef(leases.get(number));
    leases.delete(number);
    while (known.deref() !== undefined) {
        await pause(1);
        globalThis.gc();
    }
    // Give the finalizer time to notify the engine.
    await pause(1);
}

async function readCredentials(path) {
    const [username, password = ""] = (await readFile(path, "utf8")).split(/\r?\n/);
    return { username, password };
}

/** Returns an ioredis client. The library is loaded on demand, as that would slow down the start of every driver. */
function redisFor(url) {
    if (!redisClients.has(url)) {
        const { Redis } = createRequire(new URL("../../node/package.json", import.meta.url))("ioredis");
        // A failed command reports the connection's error.
        const redis = new Redis(url).on("error", () => undefined);
        redisClients.set(url, redis);
    }
    return redisClients.get(url);
}

const OPERATIONS = {
    hello: async () => ok({ name: process.argv[2] ?? "node", can: CAN }),
    async connect({ client, url, prefix, response_timeout: responseTimeout, lazy, credentials: path }) {
        const options = { prefix, responseTimeout: ms(responseTimeout), lazy: lazy !== undefined };
        const credentials = path === undefined ? undefined : () => readCredentials(path);
        clients.set(client, await connect(url, { ...options, credentials }));
        return ok();
    },
    async close({ client }) {
        await clients.get(client).close();
        return ok();
    },
    async acquire(args, number) {
        const timeout = ms(args.timeout);
        const lease = await withAbortSignal(number, (signal) => buildLock(args).acquire({ timeout, signal }));
        return storeLease(args.lease, lease);
    },
    async try(args) {
        const lease = await buildLock(args).tryAcquire();
        return lease === null ? ok({ busy: 1 }) : storeLease(args.lease, lease);
    },
    async together(args) {
        const client = clients.get(args.client);
        const both = client.lockAll([buildLock(args), client.lock(args.with)]);
        const [lease, other] = await both.acquire({ timeout: ms(args.timeout) });
        storeLease(args.lease, lease);
        storeLease(args.other, other);
        return ok({ waited: waited(lease) });
    },
    async set_section(args) {
        const locks = Array.from({ length: Number(args.n) }, (_, at) => buildLock({ ...args, name: args.name + at }));
        const all = clients.get(args.client).lockAll(locks);
        return await all.using(() => ok());
    },
    async set_scope({ client, set, names, ttl }) {
        const locks = names.split(",").map((name) => clients.get(client).lock(name, { ttl: ms(ttl) }));
        const failure = new Error("failed");
        const body = async (held) => {
            sets.set(set, held);
            held.forEach((lease, at) => void leases.set(`${set}.${at}`, lease));
            const { signal } = held;
            const report = () =>
                writeLine(`! set_lost set=${set} lock=${quote(signal.reason.lock)} reason=${signal.reason.reason}`);
            signal.addEventListener("abort", report);
            if (await work(set, held[0].fence)) {
                throw failure;
            }
        };
        try {
            await clients.get(client).lockAll(locks).using(body);
            return ok();
        } catch (error) {
            return error === failure
                ? "err usage message=failed"
                : `${errOfSet(error)} cause=${Number(error.cause === failure)}`;
        }
    },
    check_set: async ({ set }) => await callOnSet(() => sets.get(set).check()),
    release_set: async ({ set }) => await callOnSet(() => sets.get(set).release()),
    async once({ client, name, tick, every, ttl, timeout, lease: number }) {
        const job = async ({ fence }) => {
            if (await work(number, fence)) {
                throw new Error("the job has failed");
            }
        };
        const ran = await (every === undefined
            ? clients.get(client).once(name, tick, { ttl: ms(ttl), timeout: ms(timeout) }, job)
            : clients.get(client).every(name, ms(every), { ttl: ms(ttl) }, job));
        return ok({ ran: Number(ran) });
    },
    async finish({ lease, failed }) {
        jobs.get(lease)(failed !== undefined);
        return ok();
    },
    async cancel({ request }) {
        waits.get(request)?.abort(CANCELLED);
        return ok();
    },
    async held({ lease: number }) {
        const lease = leases.get(number);
        const response = leaseFields(lease);
        return ok({ ...response, held: Number(lease.isHeld()) });
    },
    async check({ lease }) {
        leases.get(lease).check();
        return ok();
    },
    async renew({ lease }) {
        await leases.get(lease).renew();
        return ok();
    },
    async release({ lease }) {
        const at = now();
        await leases.get(lease).release();
        return ok({ at });
    },
    async leave({ lease }) {
        const at = now();
        await leases.get(lease)[Symbol.asyncDispose]();
        return ok({ at });
    },
    async drop({ lease }) {
        const at = now();
        await discard(lease);
        return ok({ at });
    },
    async detach({ lease, keep }) {
        const at = now();
        return ok({ at, text: await leases.get(lease).detach({ keep: ms(keep) }) });
    },
    async adopt({ client, lease, text, ttl, label }) {
        return storeLease(lease, await clients.get(client).adopt(text, { ttl: ms(ttl), label }));
    },
    async campaign({ client, lease, name, ttl, label, outlast_outage: outlast }, number) {
        const election = clients.get(client).election(name, { ttl: ms(ttl), label, outlastOutage: outlast === "1" });
        return storeLease(lease, await withAbortSignal(number, (signal) => election.campaign({ signal })));
    },
    async watch({ client, name, watch }) {
        watches.set(watch, clients.get(client).election(name).watch());
        return ok();
    },
    async changed({ watch }) {
        pendingChanges += 1;
        try {
            const { value: leader } = await watches.get(watch).next();
            return ok(leader === null ? { leads: 0 } : { leads: 1, label: leader.label, fence: leader.fence });
        } finally {
            pendingChanges -= 1;
        }
    },
    async fenced({ url, commands, lease, set, name, fence, mark }) {
        const redis = redisFor(url);
        const data =
            name === undefined
                ? fenced(redis, sets.get(set) ?? leases.get(lease), { mark })
                : fenced(redis, { name, fence: Number(fence), mark });
        const replies = await data.run(...commands.split(";").map((command) => command.split(",")));
        return ok({ replies: replies.map((reply) => reply ?? "nil").join(",") });
    },
    async open_file({ file, path, lease, fence }) {
        files.set(
            file,
            await FencedFile.open(path, lease === undefined ? { fence: Number(fence) } : leases.get(lease)),
        );
        return ok();
    },
    async read_file({ file }) {
        const content = await files.get(file).read();
        return ok(content === null ? { missing: 1 } : { content });
    },
    async replace_file({ file, content }) {
        await files.get(file).replace(content);
        return ok();
    },
    async inspect({ client, name }) {
        const { holders, waiters } = await clients.get(client).inspect(name);
        const [holder] = holders;
        if (!holder) {
            return ok({ holders: 0, waiters });
        }
        const fence = holder.fence === null ? {} : { fence: holder.fence };
        const shown = { foreign: Number(holder.foreign), label: holder.label, slot: holder.slot, ...fence };
        return ok({ holders: holders.length, waiters, ...shown });
    },
    async list({ client, pattern, limit }) {
        const locks = await clients.get(client).list(pattern, limit && { limit: Number(limit) });
        return ok({ locks: locks.map(({ name, waiters, holder }) => `${name},${waiters},${holder.label};`).join("") });
    },
    async force_release({ client, name }) {
        return ok({ was_held: Number(await clients.get(client).forceRelease(name)) });
    },
    async measure() {
        measurements.subscribe((series) => pendingSeries.push(...series));
        return ok();
    },
    async measurements() {
        measurements.flush();
        const written = pendingSeries.splice(0).map(({ name, attributes, values }) => {
            const pairs = Object.entries(attributes).map((pair) => pair.join("="));
            return `${[name, ...pairs].join(",")}:${values.map((value) => value.toFixed(9)).join(",")}`;
        });
        return ok({ series: written.join(";") });
    },
    async sections(args) {
        const lock = buildLock(args);
        const spans = [];
        for (let i = 0; i < Number(args.n); i++) {
            const lease = await lock.acquire({ timeout: ms(args.timeout) });
            spans.push(`${lease.fence}:${now()}:${now()}`);
            await lease.release();
        }
        return ok({ spans: spans.join(",") });
    },
    async block(args) {
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(args.ms));
        return ok();
    },
};

async function respond(number, name, args) {
    const operation = Object.hasOwn(OPERATIONS, name) ? OPERATIONS[name] : undefined;
    try {
        writeLine(`${number} ${operation ? await operation(args, number) : `err usage message=${quote(name)}`}`);
    } catch (error) {
        if (error === CANCELLED) {
            writeLine(`${number} err cancelled`);
        } else if (error instanceof FencelockError) {
            writeLine(`${number} ${err(error)}`);
        } else {
            writeLine(`${number} err usage message=${quote(error?.stack ?? error)}`);
        }
    }
}

if (process.env.FENCELOCK_DRIVER_QUIET === undefined) {
    setLog(
        ({ level, message, fields }) => process.stderr.write(`${level} ${message} ${JSON.stringify(fields)}\n`),
        "trace",
    );
}

/** Streams standard input. No read starts after `exit`, as a pending one would keep the process alive. */
function readInput() {
    const stream = new PassThrough();
    const next = (error, count, buffer) => {
        if (error !== null || count === 0) {
            stream.end();
            return;
        }
        stream.write(buffer.subarray(0, count));
        // Let the loop run once before the next read: by then a complete `exit` line has destroyed the stream.
        setImmediate(() => stream.destroyed || read(0, next));
    };
    read(0, next);
    return stream;
}

// Node under wine can't create a stream from a Linux pipe.
if (process.platform === "win32") {
    Object.defineProperty(process, "stdin", { value: readInput() });
    Object.defineProperty(process, "stderr", { value: { write: (text) => writeSync(2, text) } });
}

const lines = createInterface({ input: process.stdin });
lines.on("line", (line) => {
    const [number, name, ...words] = line.split(" ");
    const pairs = words.map((word) => word.split("=", 2).map(decodeURIComponent));
    if (name === "exit") {
        writeLine(`${number} ok`);
        // Held leases must not keep the process alive. Pending acquires and watches do, so those need an explicit exit.
        lines.close();
        process.stdin.destroy();
        redisClients.forEach((redis) => void redis.disconnect());
        if (waits.size + pendingChanges > 0) {
            process.exit();
        }
        return;
    }
    respond(number, name, Object.fromEntries(pairs));
});
// A driver exits at the end of its input, even with pending acquires.
lines.on("close", () => process.stdin.readableEnded && process.exit());
