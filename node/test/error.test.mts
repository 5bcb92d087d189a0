import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { type AddressInfo, connect, createServer } from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import * as fencelock from "fencelock";
import { eventually, LONG_TTL, PACKAGE, startServer } from "./server.mjs";

type TableEntry = { code: string; node: string; node_code: string };

/** Returns the entries of one table (`kind` or `loss`) of conformance/errors.toml, by name. */
function readTable(table: string): Map<string, TableEntry> {
    const text = readFileSync(join(PACKAGE, "../conformance/errors.toml"), "utf8");
    const found = new Map<string, TableEntry>();
    for (const [, kind, name, body] of text.matchAll(/^\[(\w+)\.(\w+)\]\n((?:\w+ = .*\n)+)/gm)) {
        if (kind === table) {
            const entries = (body as string).matchAll(/^(\w+) = "?([^"\n]*)"?$/gm);
            found.set(name as string, Object.fromEntries([...entries].map(([, key, value]) => [key, value])));
        }
    }
    return found;
}

const require = createRequire(import.meta.url);
const { native } = require(join(PACKAGE, "dist/engine/binary.js"));
const { toError } = require(join(PACKAGE, "dist/base/error.js"));

test("a test can construct each error, with or without a text", () => {
    for (const { node } of readTable("kind").values()) {
        const Class = (fencelock as unknown as Record<string, new (message?: string) => Error>)[node];
        assert.ok(Class);
        assert.deepEqual([new Class().message, new Class("a text").message], ["", "a text"]);
    }
    assert.equal(new fencelock.LockLostError().reason, "expired");
});

test("the error classes match errors.toml and the engine", () => {
    const kinds = readTable("kind");
    assert.equal(kinds.size, 12);
    const engine = native.Port.errorKinds().map(([number, name]: [number, string]) => [name, number]);
    assert.deepEqual(
        [...kinds].map(([name, { code }]) => [name, Number(code)]),
        engine,
    );
    for (const [name, { code, node, node_code }] of kinds) {
        const details = { number: Number(code), message: "what", lock: "n", retryable: true, ambiguous: true };
        const error = toError({ ...details, reason: "closed" });
        assert.ok(error instanceof fencelock.FencelockError);
        assert.equal(Object.prototype.toString.call(error), "[object Error]");
        assert.equal(error.constructor, (fencelock as unknown as Record<string, unknown>)[node]);
        assert.deepEqual(
            [error.name, error.code, error.kind, error.number, error.message],
            [node, node_code, name, Number(code), "what"],
        );
        assert.deepEqual([error.lock, error.retryable, error.ambiguous], ["n", true, true]);
        assert.match(error.stack ?? "", new RegExp(`^${node}: what`));
    }
    assert.deepEqual([...readTable("loss").keys()], native.Port.lossReasons());
});

test("ES modules and CommonJS export the same names and classes", () => {
    const common = require("fencelock");
    assert.deepEqual(Object.keys(fencelock).sort(), Object.keys(common).sort());
    for (const [name, value] of Object.entries(fencelock)) {
        assert.equal(value, common[name], name);
    }
});

test("an error has the engine's detail", async (t) => {
    const server = await startServer();
    t.after(server.stop);
    await server.command("ACL SETUSER app on >secret ~other &* +@all");
    const url = (password: string) => `redis://app:${password}@127.0.0.1:${server.port}`;
    await using client = await fencelock.connect(url("secret"));
    await assert.rejects(client.lock("a").tryAcquire(), {
        name: "DeniedError",
        detail: "no_permission",
    });
    await assert.rejects(
        fencelock.connect(url("wrong")),
        (error) => error instanceof fencelock.DeniedError && error.detail === undefined,
    );
});

test("a timeout has the holder, but its JSON does not", async () => {
    await using client = await fencelock.connect("memory:holder");
    const outer = new fencelock.DistributedLock("a", { client, label: "web-1", ttl: LONG_TTL });
    await outer.acquire();
    const { holder } = await client.inspect("a");
    await eventually(async () => {
        const error = await new fencelock.DistributedLock("a", { client, timeout: 30 }).acquire().catch((it) => it);
        if (!(error instanceof fencelock.AcquireTimeoutError && error.holder)) {
            return false;
        }
        assert.deepEqual({ ...error.holder, remaining: 0 }, { ...holder, remaining: 0 });
        assert.doesNotMatch(JSON.stringify(error), /web-1/);
        return true;
    }, "a timeout has a holder");
    assert.equal(new fencelock.AcquireTimeoutError("what").holder, null);
    await outer.release();
});

test("a connection whose acquire times out is reset", async (t) => {
    const server = await startServer();
    t.after(server.stop);
    const codes: unknown[] = [];
    const silent = createServer((socket) => {
        const upstream = connect(server.port, "127.0.0.1").on("error", () => undefined);
        upstream.pipe(socket).on("close", () => upstream.destroy());
        // The login passes, and nothing from the acquire on.
        let sent = "";
        socket.on("data", (bytes) => {
            sent += bytes;
            if (!sent.includes("never-answered")) upstream.write(bytes);
        });
        socket.on("error", ({ code }: NodeJS.ErrnoException) => codes.push(code));
    }).listen(0, "127.0.0.1");
    t.after(() => void silent.close());
    await once(silent, "listening");
    const url = `redis://127.0.0.1:${(silent.address() as AddressInfo).port}`;
    await using client = await fencelock.connect(url, { lazy: true, responseTimeout: 200 });
    await eventually(async () => {
        await assert.rejects(client.lock("never-answered").tryAcquire(), fencelock.UnavailableError);
        return codes.includes("ECONNRESET");
    }, "the server sees a reset");
});
