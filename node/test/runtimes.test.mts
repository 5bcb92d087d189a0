// Tests the WebAssembly host in Node, Bun and Deno: permissions, TLS settings, a blocked event loop, and the end of the process.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer, connect as dial, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, type TestContext, test } from "node:test";
import { TLSSocket } from "node:tls";
import {
    client,
    closedPort,
    eventually,
    HANG_LIMIT,
    PACKAGE,
    RUNTIMES,
    serve,
    server,
    startServer,
} from "./server.mjs";

serve();

const COMMANDS = {
    node: [process.execPath, "--input-type=module"],
    bun: [join(RUNTIMES, "bun"), "run"],
    deno: [join(RUNTIMES, "deno"), "run", "--no-prompt", "--unstable-detect-cjs", "--allow-net"],
};
type Runtime = keyof typeof COMMANDS;
const ALL = Object.keys(COMMANDS) as Runtime[];

const folder = mkdtempSync(join(tmpdir(), "fencelock-"));
after(() => rmSync(folder, { recursive: true }));

/** The types of keys, each with a certificate that it has signed itself. */
const KEYS = { ec: ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"], ed25519: ["ed25519"], rsa: ["rsa:2048"] };
const file = (name: string) => join(folder, name);

before(() => {
    for (const [name, type] of Object.entries(KEYS)) {
        const files = ["-keyout", file(`${name}.key`), "-out", file(`${name}.crt`)];
        execFileSync("openssl", ["req", "-x509", "-nodes", "-subj", `/CN=${name}`, "-newkey", ...type, ...files], {
            stdio: "ignore",
        });
    }
    mkdirSync(file(".postgresql"));
    writeFileSync(file(".postgresql/root.crt"), readFileSync(file("rsa.crt")));
    writeFileSync(file(".pgpass"), "*:*:*:app:sesame\n", { mode: 0o600 });
});

interface Settings {
    /** Deno's permissions beside the network. */
    allow?: string[];
    env?: NodeJS.ProcessEnv;
}

/** Runs a program with the test's folder as its home, and returns its output followed by its errors. */
async function runIn(runtime: Runtime, code: string, settings: Settings = {}): Promise<string> {
    const [program, ...options] = COMMANDS[runtime] as [string, ...string[]];
    const allow = runtime === "deno" ? (settings.allow ?? ["--allow-env", "--allow-read"]) : [];
    const own = {
        FENCELOCK_MODULE: "wasm",
        FENCELOCK_URL: server.url,
        DENO_NO_UPDATE_CHECK: "1",
        DENO_DIR: file("deno"),
    };
    const env = { PATH: process.env.PATH, HOME: folder, NO_COLOR: "1", ...own, ...settings.env };
    const child = spawn(program, [...options, ...allow, "-"], { env, timeout: HANG_LIMIT });
    child.stdin.end(`import process from "node:process";
        import { connect } from ${JSON.stringify(join(PACKAGE, "dist/index.mjs"))};
        const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
        const pause = (ms) => new Promise((done) => setTimeout(done, ms));
        const show = (promise) => promise.then(() => "ok", ({ name, message }) => name + " " + message).then(console.log);
        ${code}`);
    const [output, errors] = await Promise.all([child.stdout.toArray(), child.stderr.toArray(), once(child, "close")]);
    return [...output, ...errors].join("");
}

/** Listens for as long as the test runs, and returns the port. */
async function listen(t: TestContext, handle: (socket: Socket) => void): Promise<number> {
    const listener = createServer((socket) => handle(socket.on("error", () => undefined))).listen(0, "127.0.0.1");
    t.after(() => void listener.close());
    await once(listener, "listening");
    return (listener.address() as AddressInfo).port;
}

/** Passes bytes to the test's Redis, and its responses back after `ms`. Returns the URL. */
async function delayResponses(t: TestContext, ms: number): Promise<string> {
    const port = await listen(t, (socket) => {
        const redis = dial(server.port, "127.0.0.1").on("error", () => undefined);
        socket.setNoDelay().pipe(redis);
        redis.on("data", (bytes) => setTimeout(() => socket.write(bytes), ms));
    });
    return `redis://127.0.0.1:${port}`;
}

const connectTo = (url: string, options = "{}") => `await show(connect(${JSON.stringify(url)}, ${options}));`;

for (const runtime of ALL) {
    test(`${runtime} checks PostgreSQL's certificate against root.crt, and its error names the server`, async (t) => {
        const identity = { cert: readFileSync(file("ec.crt")), key: readFileSync(file("ec.key")) };
        const port = await listen(t, (socket) =>
            socket.once("data", () => {
                socket.write("S");
                const secured = new TLSSocket(socket, { isServer: true, ...identity });
                secured.on("error", () => undefined).on("data", () => secured.end());
            }),
        );
        const output = await runIn(runtime, connectTo(`postgres://app@127.0.0.1:${port}/shop?sslmode=require`));
        assert.match(output, new RegExp(`^UnavailableError .*certificate of PostgreSQL .*:${port}\\S* was rejected`));
    });

    test(`${runtime} reads a certificate that PowerShell has saved as UTF-16`, async () => {
        const saved = file(`${runtime}-utf-16.crt`);
        writeFileSync(saved, `\ufeff${readFileSync(file("ec.crt"))}`.replaceAll("\n", "\r\n"), "utf16le");
        const url = `rediss://127.0.0.1:${await closedPort()}?tls_ca=${saved}`;
        assert.equal(await runIn(runtime, connectTo(url, "{ lazy: true }")), "ok\n");
    });

    test(`${runtime} refuses a client key that is not that of its certificate`, async () => {
        const url = `rediss://127.0.0.1:${await closedPort()}?tls_ca=${file("ec.crt")}`;
        writeFileSync(file("both.pem"), `${readFileSync(file("ec.key"))}${readFileSync(file("ec.crt"))}`);
        const fitting = [...Object.keys(KEYS).map((name) => [`${name}.crt`, `${name}.key`]), ["both.pem", "both.pem"]];
        const calls = [...fitting, ["ec.crt", "rsa.key"]].map(([cert = "", key = ""]) =>
            connectTo(`${url}&tls_cert=${file(cert)}&tls_key=${file(key)}`, "{ lazy: true }"),
        );
        assert.match(await runIn(runtime, calls.join("")), /^(ok\n){4}InvalidArgumentError .*key that belongs to it/);
    });

    test(`${runtime} connects although its event loop is blocked beyond the timeout`, async (t) => {
        // The delay outlasts the time in which a late host reads, so the first handshake fails.
        const url = await delayResponses(t, 150);
        // After the block, the connection has to fit into the same timeout, also on a busy machine.
        const program = `const connecting = connect("${url}", { connectTimeout: 4000 });
            block(4300);
            await show(connecting);`;
        assert.equal(await runIn(runtime, program), "ok\n");
    });

    test(`${runtime} reads the responses that arrived during a block before it judges timeouts`, async (t) => {
        const program = `const client = await connect("${await delayResponses(t, 50)}", { responseTimeout: 4000 });
            // The server knows the script from here on.
            await client.forceRelease("read");
            const pending = client.forceRelease("read");
            await new Promise((done) => setTimeout(() => setImmediate(() => done(block(4300))), 5));
            await show(pending);`;
        assert.equal(await runIn(runtime, program), "ok\n");
    });
}

test("Deno finds the password in .pgpass", async (t) => {
    const REQUEST_PASSWORD = Uint8Array.of(82, 0, 0, 0, 8, 0, 0, 0, 3);
    let received = "";
    const port = await listen(t, (socket) =>
        socket.once("data", () => {
            socket.write(REQUEST_PASSWORD);
            socket.once("data", (bytes) => {
                received += bytes;
                socket.end();
            });
        }),
    );
    const url = `postgres://app@127.0.0.1:${port}/shop?sslmode=disable`;
    const output = await runIn("deno", connectTo(url));
    assert.match(received, /sesame/, output);
});

test("Deno does not take a denied look-up of PostgreSQL's settings for a missing one", async () => {
    const program = connectTo(`postgres://app@127.0.0.1:${await closedPort()}/shop`, "{ lazy: true }");
    const cases: [string, Settings][] = [
        ["--allow-sys", { env: { HOME: undefined } }],
        ["--allow-read", { allow: ["--allow-env", `--allow-read=${PACKAGE}`] }],
        ["--allow-env", { allow: ["--allow-env", "--deny-env=PGSSLMODE", "--allow-read"] }],
    ];
    for (const [flag, settings] of cases) {
        assert.match(await runIn("deno", program, settings), new RegExp(`^InvalidArgumentError .*${flag}`));
    }
});

test("Deno locks without the permission for the host's name, and then has no default label", async () => {
    const program = `const client = await connect("memory:");
        const { holder } = await client.lock("a").using(() => client.inspect("a"));
        console.log(JSON.stringify(holder.label));`;
    assert.equal(await runIn("deno", program), '""\n');
    const allow = ["--allow-env", "--allow-read", "--allow-sys=hostname"];
    assert.match(await runIn("deno", program, { allow }), /^"\S+ pid=\d+"\n$/);
});

test("Deno's error names the permission for the system's CAs", async () => {
    const program = connectTo(`rediss://127.0.0.1:${await closedPort()}`, "{ lazy: true }");
    assert.match(await runIn("deno", program), /^InvalidArgumentError .*--allow-sys.*tls_ca/);
    assert.equal(await runIn("deno", program, { allow: ["--allow-env", "--allow-read", "--allow-sys"] }), "ok\n");
});

test("an error at the top level or an unhandled rejection in Deno frees only what was released", async () => {
    for (const crash of ['throw new Error("its own");', 'Promise.reject(new Error("its own"));']) {
        const program = `const client = await connect();
            const take = (name) => client.lock(name, { ttl: 600_000 }).acquire();
            globalThis.lease = await take(${JSON.stringify(crash)});
            (await take("crash")).release();
            ${crash}`;
        assert.match(await runIn("deno", program), /its own/);
        await (await client.lock("crash").acquire()).release();
        assert.notEqual((await client.inspect(crash)).holder, null);
    }
});

test("an error that the program handles in Deno releases nothing", async () => {
    const program = `const lease = await (await connect()).lock("handled").acquire();
        const prevent = (type) => new Promise((done) => addEventListener(type, (event) => done(event.preventDefault()), { once: true }));
        const handle = (type) => new Promise((done) => process.once(type, done));
        const reject = () => void Promise.reject(new Error("its own"));
        const raise = () => void setTimeout(() => { throw new Error("its own"); });
        for (const [listen, type, fail] of [
            [prevent, "error", raise], [prevent, "unhandledrejection", reject],
            [handle, "uncaughtException", raise], [handle, "uncaughtException", reject], [handle, "unhandledRejection", reject],
        ]) {
            await Promise.all([listen(type), fail()]);
            await lease.renew();
        }
        console.log(lease.isHeld());`;
    assert.equal(await runIn("deno", program), "true\n");
});

for (const runtime of ALL) {
    test(`${runtime} resets a connection that is given up, also under TLS`, async (t) => {
        const identity = { isServer: true, cert: readFileSync(file("ec.crt")), key: readFileSync(file("ec.key")) };
        const echo = (socket: Socket) => void socket.on("error", () => undefined).pipe(socket);
        const plainPort = await listen(t, echo);
        const tlsPort = await listen(t, (socket) => echo(new TLSSocket(socket, identity)));
        const endings: Promise<unknown>[] = [];
        // The proxy sees how the TCP connection ends, which TLS would hide.
        const proxyTo = (port: number) =>
            listen(t, (socket) => {
                const upstream = dial(port, "127.0.0.1").on("error", () => undefined);
                socket.on("close", () => upstream.destroy());
                socket.pipe(upstream).pipe(socket);
                endings.push(
                    once(socket, "end").then(
                        () => "closed",
                        ({ code }) => code,
                    ),
                );
            });
        const [plain, secure] = [await proxyTo(plainPort), await proxyTo(tlsPort)];
        const program = `import sockets from ${JSON.stringify(join(PACKAGE, "dist/wasm/sockets.js"))};
            const tls = { server_name: "ec", verify: "none", min_version: "1.2" };
            const keepAlive = setInterval(() => {}, 1000);
            const endBy = (method, address, startsTls) => new Promise((done) => {
                let hasReturned = false;
                const send = () => connection.write(new Uint8Array(1));
                const connection = sockets.dial({ host: "127.0.0.1", ...address }, {
                    onOpen: () => (startsTls ? connection.startTls(tls) : send()),
                    onTlsStarted: send,
                    onData() {
                        connection[method]();
                        hasReturned = true;
                    },
                    onBroken: () => done(hasReturned || console.log("an event came within", method)),
                });
            });
            await endBy("close", { port: ${plain} });
            await endBy("reset", { port: ${plain} });
            await endBy("reset", { port: ${secure}, tls });
            await endBy("reset", { port: ${secure} }, true);
            clearInterval(keepAlive);`;
        assert.equal(await runIn(runtime, program), "");
        assert.deepEqual(await Promise.all(endings), ["closed", "ECONNRESET", "ECONNRESET", "ECONNRESET"]);
    });
}

/** The states of a socket in Linux's table. */
const ESTABLISHED = "01";
const SYN_SENT = "02";
const onLinux = { skip: process.platform !== "linux" };

/** Counts the sockets that lead to a port, and are in a state. */
function countSockets(port: number, state: string): number {
    const columns = `:${port.toString(16).toUpperCase().padStart(4, "0")} ${state} `;
    return readFileSync("/proc/net/tcp", "utf8").split(columns).length - 1;
}

test("node probes the connection to Redis each second, and allows 60 lost probes", async () => {
    const program = `import { Socket } from "node:net";
        const { setKeepAlive } = Socket.prototype;
        Socket.prototype.setKeepAlive = function (...settings) {
            console.log(...settings);
            return setKeepAlive.apply(this, settings);
        };
        await connect();`;
    assert.equal(await runIn("node", program), "true 1000 1000 60\n");
});

for (const runtime of ALL) {
    for (const host of ["127.0.0.1", "localhost"]) {
        test(`${runtime} begins further handshakes with a silent ${host}, and keeps one`, onLinux, async (t) => {
            const silent = await startServer("--tcp-backlog", "1");
            t.after(silent.stop);
            silent.process.kill("SIGSTOP");
            // Two connections fill the backlog, so that the kernel drops further connection requests.
            const filling = [dial(silent.port, "127.0.0.1"), dial(silent.port, "127.0.0.1")];
            await Promise.all(filling.map((socket) => once(socket, "connect")));
            const program = `import sockets from ${JSON.stringify(join(PACKAGE, "dist/wasm/sockets.js"))};
                const keepAlive = setInterval(() => {}, 1000);
                const connection = sockets.dial({ host: "${host}", port: ${silent.port}, probes_often: true }, {
                    onOpen() {
                        console.log("open");
                        connection.write(new TextEncoder().encode("BLPOP end 0\\r\\n"));
                    },
                    onData: () => connection.close(),
                    onBroken() {
                        console.log("closed");
                        clearInterval(keepAlive);
                    },
                });`;
            const output = runIn(runtime, program);
            const count = (state: string) => countSockets(silent.port, state);
            await eventually(() => count(SYN_SENT) >= 3, "three handshakes");
            for (const socket of filling) {
                socket.destroy();
            }
            silent.process.kill("SIGCONT");
            await eventually(() => count(SYN_SENT) === 0 && count(ESTABLISHED) === 1, "a single connection");
            await silent.command("LPUSH end 1");
            assert.equal(await output, "open\nclosed\n");
        });
    }
}
