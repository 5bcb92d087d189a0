// Drives fencelock's API for Node: every request goes on by itself. See ../README.md.

import { read, readFileSync, writeSync } from "node:fs";
import { createInterface } from "node:readline";
import { PassThrough } from "node:stream";
import { setTimeout as pause } from "node:timers/promises";
import { connect, FencelockError, measurements, setLog } from "../../node/dist/index.mjs";

const CAN = "block,cancel,discard,exact_cancel,release_twice";
const CANCELLED = Symbol("cancelled");

const clients = new Map();
const leases = new Map();
const waits = new Map();
// Ends a job, and says whether it fails.
const jobs = new Map();
// The series since the last `measurements`.
const heard = [];

const BOOTTIME = 7;

/** CLOCK_BOOTTIME, in ns. */
async function clock() {
    const time = new BigInt64Array(2);
    const told = (_status) => time[0] * 1_000_000_000n + time[1];
    if (process.versions.bun !== undefined) {
        const { dlopen, ptr } = await import("bun:ffi");
        const { symbols } = dlopen("libc.so.6", { clock_gettime: { args: ["i32", "ptr"], returns: "i32" } });
        return () => told(symbols.clock_gettime(BOOTTIME, ptr(time)));
    }
    if (process.versions.deno !== undefined) {
        const clock_gettime = { parameters: ["i32", "buffer"], result: "i32" };
        const { symbols } = globalThis.Deno.dlopen("libc.so.6", { clock_gettime });
        return () => told(symbols.clock_gettime(BOOTTIME, time));
    }
    // Node has CLOCK_MONOTONIC, which is the same where the machine never slept.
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

const say = (line) => writeSync(1, `${line}\n`);
const ok = (fields = {}) => ["ok", ...Object.entries(fields).map(([key, value]) => `${key}=${quote(value)}`)].join(" ");
const quote = (value) => encodeURIComponent(String(value));
const ms = (text) => (text === undefined ? undefined : Number(text));

function err(error) {
    const { kind, number, message, reason, retryable, ambiguous } = error;
    const loss = reason === undefined ? "" : ` loss=${reason}`;
    const marks = `retryable=${Number(retryable)} ambiguous=${Number(ambiguous)}`;
    return `err ${kind} code=${number} message=${quote(message)}${loss} ${marks}`;
}

const describe = ({ client, name, ttl, renew, max_hold: maxHold, label, min_replicas: replicas, ...kind }) =>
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
    });

function claim(lease) {
    const at = now();
    const { fence, replicas, slot } = lease;
    return { at, fence, remaining: Math.floor(lease.remaining() * 1e6), replicas, slot };
}

const waited = (lease) => Math.round(lease.waited * 1e6);

function keep(number, lease) {
    leases.set(number, lease);
    const said = ok({ ...claim(lease), waited: waited(lease) });
    const { signal } = lease;
    // Nothing here refers to the lease, which may be discarded.
    signal.addEventListener("abort", () => say(`! lost lease=${number} reason=${signal.reason.reason} at=${now()}`));
    return said;
}

async function waiting(number, wait) {
    const controller = new AbortController();
    waits.set(number, controller);
    try {
        return await wait(controller.signal);
    } finally {
        waits.delete(number);
    }
}

/** Throws a lease away, and waits until it has been collected. */
async function discard(number) {
    const known = new WeakRef(leases.get(number));
    leases.delete(number);
    while (known.deref() !== undefined) {
        await pause(1);
        globalThis.gc();
    }
    // The engine hears of it in a finalizer.
    await pause(1);
}

const OPERATIONS = {
    hello: async () => ok({ name: process.argv[2] ?? "node", can: CAN }),
    async connect({ client, url, prefix, response_timeout: responseTimeout, lazy }) {
        const options = { prefix, responseTimeout: ms(responseTimeout), lazy: lazy !== undefined };
        clients.set(client, await connect(url, options));
        return ok();
    },
    async close({ client }) {
        await clients.get(client).close();
        return ok();
    },
    async acquire(args, number) {
        const timeout = ms(args.timeout);
        const lease = await waiting(number, (signal) => describe(args).acquire({ timeout, signal }));
        return keep(args.lease, lease);
    },
    async try(args) {
        const lease = await describe(args).tryAcquire();
        return lease === null ? ok({ busy: 1 }) : keep(args.lease, lease);
    },
    async together(args) {
        const client = clients.get(args.client);
        const both = client.lockAll([describe(args), client.lock(args.with)]);
        const [lease, other] = await both.acquire({ timeout: ms(args.timeout) });
        keep(args.lease, lease);
        keep(args.other, other);
        return ok({ waited: waited(lease) });
    },
    async once({ client, name, tick, ttl, lease: number }) {
        const ran = await clients.get(client).once(name, tick, { ttl: ms(ttl) }, async ({ fence }) => {
            const failed = await new Promise((end) => {
                jobs.set(number, end);
                say(`! working lease=${number} fence=${fence}`);
            });
            if (failed) {
                throw new Error("the job has failed");
            }
        });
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
        const said = claim(lease);
        return ok({ ...said, held: Number(lease.isHeld()) });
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
    async force_release({ client, name }) {
        return ok({ was_held: Number(await clients.get(client).forceRelease(name)) });
    },
    async measure() {
        measurements.subscribe((series) => heard.push(...series));
        return ok();
    },
    async measurements() {
        measurements.flush();
        const written = heard.splice(0).map(({ name, attributes, values }) => {
            const pairs = Object.entries(attributes).map((pair) => pair.join("="));
            return `${[name, ...pairs].join(",")}:${values.map((value) => value.toFixed(9)).join(",")}`;
        });
        return ok({ series: written.join(";") });
    },
    async sections(args) {
        const lock = describe(args);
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

async function answer(number, name, args) {
    const operation = Object.hasOwn(OPERATIONS, name) ? OPERATIONS[name] : undefined;
    try {
        say(`${number} ${operation ? await operation(args, number) : `err usage message=${quote(name)}`}`);
    } catch (error) {
        if (error === CANCELLED) {
            say(`${number} err cancelled`);
        } else if (error instanceof FencelockError) {
            say(`${number} ${err(error)}`);
        } else {
            say(`${number} err usage message=${quote(error?.stack ?? error)}`);
        }
    }
}

if (process.env.FENCELOCK_DRIVER_QUIET === undefined) {
    setLog(
        ({ level, message, fields }) => process.stderr.write(`${level} ${message} ${JSON.stringify(fields)}\n`),
        "trace",
    );
}

/** A read that waits would keep the process, so none follows `exit`. */
function readInput() {
    const stream = new PassThrough();
    const next = (error, count, buffer) => {
        if (error !== null || count === 0) {
            stream.end();
            return;
        }
        stream.write(buffer.subarray(0, count));
        // A line may come in pieces. By then it is handled if it is complete, and `exit` has destroyed the stream.
        setImmediate(() => stream.destroyed || read(0, next));
    };
    read(0, next);
    return stream;
}

// Node under wine can make no stream of a pipe of Linux.
if (process.platform === "win32") {
    Object.defineProperty(process, "stdin", { value: readInput() });
    Object.defineProperty(process, "stderr", { value: { write: (text) => writeSync(2, text) } });
}

const lines = createInterface({ input: process.stdin });
lines.on("line", (line) => {
    const [number, name, ...words] = line.split(" ");
    const pairs = words.map((word) => word.split("=", 2).map(decodeURIComponent));
    if (name === "exit") {
        say(`${number} ok`);
        // Nothing is left to do: what is held must not keep the process. What is waited for would.
        lines.close();
        process.stdin.destroy();
        if (waits.size > 0) {
            process.exit();
        }
        return;
    }
    answer(number, name, Object.fromEntries(pairs));
});
// At the end of its input a driver ends, whatever it waits for.
lines.on("close", () => process.stdin.readableEnded && process.exit());
