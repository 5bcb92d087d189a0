import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { type Client, connect } from "fencelock";
import { closedPort, PACKAGE, type Server, startServer } from "./server.mjs";

const RUNTIMES = join(process.env.CARGO_TARGET_DIR ?? join(PACKAGE, "../target"), "tools/runtimes/node_modules");

/** A worker that acquires a lock for each request, and responds with the result or the error. `?url=` chooses the server. */
const WORKER = `import { connect, measurements } from "fencelock";
import { FencelockInstrumentation } from "fencelock/otel";

new FencelockInstrumentation();
let acquired = 0;
measurements.subscribe((all) => {
    for (const { name, attributes, values } of all) {
        acquired += name === "fencelock.acquires" && attributes["fencelock.outcome"] === "acquired" ? values[0] : 0;
    }
});

export default {
    async fetch(request, env) {
        if (request.url.endsWith("/measured")) {
            measurements.flush();
            return Response.json({ acquired });
        }
        if (request.url.endsWith("/passed")) {
            const credentials = async () => ({ username: "edge", password: "secret" });
            await using client = await connect(env.FENCELOCK_URL, { credentials });
            const text = await (await client.lock("passed", { ttl: 120_000 }).acquire()).detach();
            await using lease = await client.adopt(text, { label: "adopter", ttl: 120_000 });
            const { value: leader } = await client.election("passed").watch().next();
            return Response.json({ label: leader.label, isLeader: leader.fence === lease.fence });
        }
        try {
            const url = new URL(request.url).searchParams.get("url") ?? env.FENCELOCK_URL;
            await using client = await connect(url);
            return await client.lock("edge").using(async (lease) => {
                await new Promise((resolve) => setTimeout(resolve, 50));
                const other = await client.lock("edge").tryAcquire();
                return Response.json({ module: client.module, isHeld: lease.isHeld(), fence: lease.fence, other });
            });
        } catch (error) {
            return Response.json({ name: error.name, message: error.message });
        }
    },
};
`;

const config = (url: string) => `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
    services = [
        (name = "main", worker = .worker),
        (name = "internet", network = (allow = ["private", "local"])),
    ],
    sockets = [(name = "http", address = "127.0.0.1:0", http = (), service = "main")],
);
const worker :Workerd.Worker = (
    modules = [
        (name = "worker.mjs", esModule = embed "out/worker.mjs"),
        (name = "fencelock.wasm", wasm = embed "out/fencelock.wasm"),
    ],
    compatibilityDate = "2026-08-04",
    bindings = [(name = "FENCELOCK_URL", text = "${url}")],
);
`;

/** Bundles the worker as Cloudflare's tools do. */
async function bundle(folder: string): Promise<void> {
    const { build } = createRequire(join(RUNTIMES, "esbuild"))("esbuild");
    await build({
        entryPoints: [join(folder, "worker.mjs")],
        bundle: true,
        format: "esm",
        outfile: join(folder, "out/worker.mjs"),
        conditions: ["workerd", "worker", "browser"],
        external: ["cloudflare:*"],
        logLevel: "error",
        plugins: [
            {
                name: "modules",
                // biome-ignore lint/suspicious/noExplicitAny: esbuild's types are not installed.
                setup(plugins: any) {
                    plugins.onResolve(
                        { filter: /\.wasm$/ },
                        ({ resolveDir, path }: { resolveDir: string; path: string }) => {
                            copyFileSync(join(resolveDir, path), join(folder, "out/fencelock.wasm"));
                            return { path: "./fencelock.wasm", external: true };
                        },
                    );
                    plugins.onResolve({ filter: /^node:/ }, ({ kind, path }: { kind: string; path: string }) =>
                        kind === "require-call" ? { path, namespace: "required" } : { path, external: true },
                    );
                    plugins.onLoad({ filter: /.*/, namespace: "required" }, ({ path }: { path: string }) => ({
                        contents: `import value from "${path}"; module.exports = value;`,
                    }));
                },
            },
        ],
    });
}

const folder = mkdtempSync(join(tmpdir(), "fencelock-edge-"));
let worker: ChildProcess;
let server: Server;
let client: Client;
let address: string;

before(async () => {
    server = await startServer();
    client = await connect(server.url);
    mkdirSync(join(folder, "out"));
    mkdirSync(join(folder, "node_modules"));
    symlinkSync(PACKAGE, join(folder, "node_modules/fencelock"));
    writeFileSync(join(folder, "worker.mjs"), WORKER);
    writeFileSync(join(folder, "config.capnp"), config(server.url));
    await bundle(folder);
    worker = spawn(join(RUNTIMES, ".bin/workerd"), ["serve", join(folder, "config.capnp")], {
        stdio: ["ignore", "pipe", "pipe"],
    });
    let output = "";
    address = await new Promise((resolve, reject) => {
        const listen = (text: Buffer) => {
            output += text;
            const found = /http:\/\/127\.0\.0\.1:\d+/.exec(output);
            if (found) {
                resolve(found[0]);
            }
        };
        worker.stdout?.on("data", listen);
        worker.stderr?.on("data", listen);
        worker.on("exit", () => reject(new Error(`workerd has ended: ${output}`)));
    });
});

after(async () => {
    await client.close();
    await server.stop();
    worker.removeAllListeners("exit");
    worker.kill();
    rmSync(folder, { recursive: true });
});

const fetchJson = async (query = "") => (await fetch(`${address}/${query}`)).json() as Promise<Record<string, unknown>>;

test("an edge worker shares locks with other clients", async () => {
    const first = await fetchJson();
    assert.deepEqual([first.module, first.isHeld, first.other], ["wasm", true, null]);
    const lease = await client.lock("edge").acquire();
    assert.ok(lease.fence > (first.fence as number));
    const waiting = Promise.all([fetchJson(), fetchJson()]);
    while ((await client.inspect("edge")).waiters < 2);
    await lease.release();
    const fences = (await waiting).map(({ fence }) => fence as number);
    assert.ok(fences.every((fence) => fence > lease.fence) && fences[0] !== fences[1], `${fences}`);
});

test("an edge worker measures the clients of all its requests", async () => {
    const { acquired } = await fetchJson("measured");
    await fetchJson();
    await fetchJson();
    assert.deepEqual(await fetchJson("measured"), { acquired: (acquired as number) + 2 });
});

test("an edge worker logs in by a function, passes a lease, and watches its holder", async () => {
    assert.equal(await server.command("ACL SETUSER edge on >secret ~* &* +@all"), "+OK");
    assert.equal(await server.command("ACL SETUSER default off"), "+OK");
    try {
        assert.deepEqual(await fetchJson("passed"), { label: "adopter", isLeader: true });
    } finally {
        await server.command("AUTH edge secret\r\nACL SETUSER default on");
    }
});

test("an edge worker gets an error for backends and sockets that it can't use", async () => {
    const address = `127.0.0.1:${await closedPort()}`;
    for (const url of ["file:locks", "memory:", `postgres://app@${address}/shop`, `zookeeper://${address}`]) {
        const refused = await fetchJson(`?url=${url}`);
        assert.equal(refused.name, "UnsupportedError");
        assert.match(String(refused.message), /Edge workers have only Redis/);
    }
    const socket = await fetchJson(`?url=redis%2Bunix://${folder}/redis.sock`);
    assert.equal(socket.name, "UnavailableError");
    assert.match(String(socket.message), /edge workers have no Unix sockets/);
});
