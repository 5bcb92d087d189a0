// Test helpers: a private Redis server, and child processes for tests that end a process.

import assert from "node:assert/strict";
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { type AddressInfo, createServer, connect as dial } from "node:net";
import { join } from "node:path";
import { after, before, beforeEach } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { type Client, connect } from "fencelock";

/** After how many ms without progress a test counts as hung. Tests have no other upper bound on time. */
export const HANG_LIMIT = 60_000;

/** A TTL that outlasts the hang limit, so that an expiry can neither end a lease nor pass for its release. */
export const LONG_TTL = 5 * HANG_LIMIT;

/** A timeout that outlasts the hang limit, for waits that something else has to end. */
export const LONG_WAIT = 5 * HANG_LIMIT;

/** The TTL in tests of real renewal. Renewal is due after a third of it, which leaves over 2 s for a stalled process. */
export const RENEWED_TTL = 4000;

/** The TTL in tests of the WebAssembly host's standby thread, which takes over only in the last third. */
export const STANDBY_TTL = 9000;

/** Options of a client whose own timeouts never end a call of a test. */
export const PATIENT = { connectTimeout: LONG_WAIT, responseTimeout: LONG_WAIT };

/** Whether repeated tests may take minutes, as in `make test-all`. */
export const LONG = process.env.FENCELOCK_LONG === "1";

/** The seed of tests that make random calls. */
export const SEED = process.env.FENCELOCK_SEED ?? "1";

/** The package's folder. */
export const PACKAGE = fileURLToPath(new URL("../..", import.meta.url));

/** The folder of the programs `bun` and `deno`. */
export const RUNTIMES = join(
    process.env.CARGO_TARGET_DIR ?? join(PACKAGE, "../target"),
    "tools/runtimes/node_modules/.bin",
);

/** The script that a server has once its first recovery pause is over. */
const PAUSE_SCRIPT = join(PACKAGE, "../core/src/protocol/redis/lua/pause.lua");

let runningTest = "the set-up";
const awaitedConditions = new Set<string>();
// `--test-timeout` can't be restarted when a test makes progress, and a hung test's sockets would keep the process alive.
const watchdog = setTimeout(() => {
    console.error(`${runningTest} has made no progress for ${HANG_LIMIT} ms; it polls for`, [...awaitedConditions]);
    process.exit(1);
}, HANG_LIMIT).unref();

/** Restarts the hang limit, for tests that have many rounds. */
export function reportProgress(): void {
    watchdog.refresh();
}

beforeEach(({ name }) => {
    runningTest = `the test "${name}"`;
    reportProgress();
});

/** Polls until a condition is true, for changes that have no event to await. */
export async function eventually(condition: () => unknown, what: string): Promise<void> {
    awaitedConditions.add(what);
    while (!(await condition())) {
        await pause(5);
    }
    awaitedConditions.delete(what);
}

/** Keeps leases from being garbage-collected while a test only waits for their signals. */
const awaitedSignals = new Set<AbortSignal>();

export type Picker = <T>(choices: readonly T[]) => T;

/** Returns a function that picks elements, always the same ones for a seed. */
export function picker(seed: string): Picker {
    let count = 0;
    return (choices) => {
        const number = createHash("sha256").update(`${seed} ${count++}`).digest().readUInt32BE();
        return choices[number % choices.length] as (typeof choices)[number];
    };
}

/** Blocks the event loop for `ms`. */
export function block(ms: number): void {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

/** Sends a command to a Redis, inline or in RESP, and returns the first line of the reply. */
export function sendCommand(port: number, command: string): Promise<string> {
    return new Promise((resolve, reject) => {
        const socket = dial(port, "127.0.0.1", () => socket.write(`${command}\r\n`));
        socket.once("data", (data) => {
            resolve(String(data).split("\r\n", 1)[0] as string);
            socket.destroy();
        });
        socket.once("error", reject);
    });
}

/** A Redis on a free port, without persistence. It keeps the test process alive until it is stopped. */
export interface Server {
    readonly url: string;
    readonly port: number;
    readonly process: ChildProcess;
    command(line: string): Promise<string>;
    stop(): Promise<void>;
}

/**
 * Returns a port of 127.0.0.1 that nothing listens on. A closed connection keeps the port in TIME_WAIT, so the system
 * gives it to no other test for a minute, but a server that asks for it can have it.
 */
export async function closedPort(): Promise<number> {
    const free = createServer((accepted) => accepted.destroy()).listen(0, "127.0.0.1");
    await once(free, "listening");
    const { port } = free.address() as AddressInfo;
    await once(dial(port, "127.0.0.1").resume(), "close");
    free.close();
    await once(free, "close");
    return port;
}

/** Starts a Redis on a free port. Clients take it for one whose first recovery pause is over. */
export async function startServer(...options: string[]): Promise<Server> {
    const started = await startServerAt(await closedPort(), ...options);
    const script = readFileSync(PAUSE_SCRIPT);
    const reply = await started.command(`*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n$${script.length}\r\n${script}`);
    assert.equal(reply, "$40", "the server has not loaded the script");
    return started;
}

/** Starts a Redis on the given port, for example that of a server that the test has stopped. */
export async function startServerAt(port: number, ...options: string[]): Promise<Server> {
    const program = process.env.FENCELOCK_REDIS_SERVER || "redis-server";
    const server = spawn(program, ["--port", `${port}`, "--bind", "127.0.0.1", "--save", "", ...options], {
        stdio: "ignore",
    });
    const stop = async () => {
        if (server.exitCode === null && server.signalCode === null) {
            server.kill("SIGKILL");
            await once(server, "exit");
        }
    };
    process.on("exit", () => server.kill("SIGKILL"));
    const isUp = () =>
        sendCommand(port, "PING").then(
            (reply) => reply === "+PONG",
            () => false,
        );
    await eventually(isUp, "the server's first answer");
    return {
        url: `redis://127.0.0.1:${port}/0`,
        port,
        process: server,
        command: (command) => sendCommand(port, command),
        stop,
    };
}

/** Starts Sentinels or a cluster with `fencelock-testserver`, and runs a function with their ports. */
export async function withServers(
    kind: "sentinel" | "cluster",
    use: (ports: number[]) => Promise<void>,
): Promise<void> {
    const program = join(process.env.CARGO_TARGET_DIR ?? join(PACKAGE, "../target"), "debug/fencelock-testserver");
    const child = spawn(program, [kind], { stdio: ["pipe", "pipe", "inherit"] });
    try {
        const [url] = await once(child.stdout, "data");
        await use([...String(url).matchAll(/127\.0\.0\.1:(\d+)/g)].map(([, port]) => Number(port)));
    } finally {
        child.stdin.end();
        await once(child, "exit");
    }
}

/** The server of a test file that has called `serve`. */
export let server: Server;
/** The client of a test file that has called `serve`. */
export let client: Client;
/**
 * A `memory:` client of a test file that has called `serve`, for waits with a short timeout. That timeout also limits a server's
 * response, so a stalled Redis would turn a grant or an AcquireTimeoutError into an UnavailableError.
 */
export let memory: Client;

/** Gives a test file a server and a client, for as long as its tests run. */
export function serve(): void {
    before(async () => {
        server = await startServer();
        client = await connect(server.url, PATIENT);
        memory = await connect("memory:");
    });
    after(async () => {
        await memory.close();
        await client.close();
        await server.stop();
    });
}

/** The result of a child process. */
export interface ProcessResult {
    code: number | null;
    signal: string | null;
    output: string;
    errors: string;
}

/** Calls back when a signal aborts, or at once if it has: on a busy machine, a short lease may end before the test listens. */
export function onAbort(signal: AbortSignal, call: () => void): void {
    if (signal.aborted) {
        call();
    } else {
        awaitedSignals.add(signal);
        signal.addEventListener("abort", call);
    }
}

/** Waits until a signal aborts, and returns its reason. */
export function aborted(signal: AbortSignal): Promise<unknown> {
    return new Promise((resolve) => onAbort(signal, () => resolve(signal.reason)));
}

/** Runs the source of an ES module in a child process, in the package's folder, with `FENCELOCK_URL` set to `url`. */
export async function run(url: string, code: string, ...flags: string[]): Promise<ProcessResult> {
    const env = { ...process.env, FENCELOCK_URL: url };
    const child = spawn(process.execPath, [...flags, "--input-type=module", "-e", code], { cwd: PACKAGE, env });
    const kill = () => child.kill("SIGKILL");
    process.on("exit", kill);
    let [output, errors] = ["", ""];
    child.stdout.on("data", (data) => {
        output += data;
        reportProgress();
    });
    child.stderr.on("data", (data) => {
        errors += data;
    });
    const [status, signal] = await once(child, "close");
    process.off("exit", kill);
    return { code: status, signal, output, errors };
}

/** Runs a program as `run` does, but blocks the event loop until it has ended. */
export function runBlocking(url: string, code: string): void {
    const env = { ...process.env, FENCELOCK_URL: url };
    execFileSync(process.execPath, ["--input-type=module", "-e", code], { cwd: PACKAGE, env, timeout: HANG_LIMIT });
}
