// Tests credentials functions and node-redis's providers against a server whose passwords rotate.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { type Client, type CredentialsFunction, connect, DistributedLock, type RedisClient } from "fencelock";
import { createClient } from "redis";
import { eventually, HANG_LIMIT, LONG_TTL, PATIENT, run, serve, server } from "./server.mjs";

serve();

/** Gives a user this password alone, and closes the user's connections. */
async function rotate(username: string, password: string): Promise<void> {
    assert.equal(await server.command(`ACL SETUSER ${username} on resetpass >${password} ~* &* +@all`), "+OK");
    await server.command(`CLIENT KILL USER ${username}`);
}

/** Checks that a lease survives a rotation. `open` gets the function that returns the current login. */
async function assertSurvivesRotation(
    username: string,
    open: (login: () => { username: string; password: string }) => Promise<Client>,
): Promise<void> {
    let password = "first";
    await rotate(username, password);
    await using client = await open(() => ({ username, password }));
    const lease = await client.lock(username, { ttl: LONG_TTL }).acquire();
    password = "second";
    await rotate(username, password);
    const renew = () =>
        lease.renew().then(
            () => true,
            () => false,
        );
    await eventually(renew, "a renewal with the new password");
    assert.equal(await server.command(`CLIENT KILL USER ${username}`).then((count) => count !== ":0"), true);
}

test("a lease survives a rotation with a function, and with an async one", async () => {
    await assertSurvivesRotation("plain", (credentials) => connect(server.url, { ...PATIENT, credentials }));
    await assertSurvivesRotation("async", (login) => {
        const credentials = () => new Promise(setImmediate).then(login);
        return connect(server.url, { ...PATIENT, credentials });
    });
});

test("without a user, the function's password belongs to the URL's", () =>
    assertSurvivesRotation("in-url", (login) => {
        const credentials = () => ({ username: null, password: login().password });
        return connect(server.url.replace("//", "//in-url:wrong@"), { ...PATIENT, credentials });
    }));

test("a password file is read in each encoding that editors and PowerShell write", async () => {
    await rotate("saved", "secret");
    using folder = mkdtempDisposableSync(join(tmpdir(), "fencelock-"));
    for (const encoding of ["utf8", "utf16le"] as const) {
        const file = join(folder.path, encoding);
        writeFileSync(file, "\ufeffsecret\r\n", encoding);
        const url = new URL(server.url);
        url.username = "saved";
        url.search = `password_file=${encodeURIComponent(file)}`;
        await using client = await connect(url.href, PATIENT);
        assert.equal(await client.forceRelease("saved"), false, encoding);
    }
});

test("node-redis's async provider is taken over, even beside a fixed password", () =>
    assertSurvivesRotation("provided", (login) => {
        const credentialsProvider = { type: "async-credentials-provider", credentials: async () => login() } as const;
        return connect(createClient({ url: server.url, password: "unused", credentialsProvider }), PATIENT);
    }));

test("node-redis's streaming provider is taken over, and keeps no subscription", async () => {
    let subscriptions = 0;
    await assertSurvivesRotation("streamed", (login) => {
        const redis = createClient({
            url: server.url,
            credentialsProvider: {
                type: "streaming-credentials-provider",
                onReAuthenticationError: assert.fail,
                async subscribe() {
                    subscriptions += 1;
                    return [login(), { dispose: () => void subscriptions-- }];
                },
            },
        });
        return connect(redis, PATIENT);
    });
    assert.equal(subscriptions, 0);
});

test("Redis clients share a client only if they have the same provider, or the same fixed login", async () => {
    const login = { username: "sharing", password: "secret" };
    await rotate(login.username, login.password);
    const clientOf = async (redis: RedisClient) => {
        const lock = new DistributedLock("sharing", { client: redis, ttl: LONG_TTL, timeout: HANG_LIMIT });
        await lock.acquire();
        const client = lock.lease?.lock.client;
        await lock.release();
        return client;
    };
    const provider = () => ({ type: "async-credentials-provider", credentials: async () => login }) as const;
    const [{ url }, credentialsProvider] = [server, provider()];
    const first = await clientOf(createClient({ url, credentialsProvider }));
    assert.equal(await clientOf(createClient({ url, credentialsProvider })), first);
    assert.notEqual(await clientOf(createClient({ url, credentialsProvider: provider() })), first);
    assert.notEqual(await clientOf(createClient({ url })), first);
    const fixed = await clientOf(createClient({ url, ...login }));
    assert.equal(await clientOf(createClient({ url: url.replace("//", "//sharing:secret@") })), fixed);
});

test("the failure of a function is reported without its secrets", async () => {
    const failures: [() => unknown, RegExp][] = [
        [() => Promise.reject(new Error("the vault is sealed")), /failed: the vault is sealed/],
        [() => JSON.parse("canary"), /SyntaxError/],
        [() => Promise.reject("canary"), /no Error/],
        [() => "canary", /username, password/],
        [() => ({ user: "app", password: "canary" }), /username, password/],
    ];
    for (const [credentials, why] of failures) {
        const connecting = connect(server.url, { ...PATIENT, credentials: credentials as CredentialsFunction });
        await assert.rejects(connecting, ({ name, message }: Error) => {
            assert.equal(name, "UnavailableError");
            assert.match(message, why);
            return !message.includes("canary");
        });
    }
    await assert.rejects(connect(server.url, { credentials: {} as never }), { name: "InvalidArgumentError" });
});

test("a function lives as long as its client, and keeps neither the client nor the process alive", async () => {
    await rotate("collected", "secret");
    const program = `import { setTimeout as pause } from "node:timers/promises";
        import { connect } from "fencelock";
        async function open() {
            const credentials = () => ({ username: "collected", password: "secret", client });
            const client = await connect(undefined, { ...${JSON.stringify(PATIENT)}, lazy: true, credentials });
            return client;
        }
        const kept = await open();
        const dropped = new WeakRef(await open());
        while (dropped.deref() !== undefined) {
            await pause(1);
            gc();
        }
        console.log((await kept.lock("collected", { ttl: ${LONG_TTL} }).acquire()).isHeld());`;
    const { code, output, errors } = await run(server.url, program, "--expose-gc");
    assert.deepEqual([code, output], [0, "true\n"], errors);
});

test("while the event loop is blocked, new connections use the last credentials", async () => {
    await rotate("blocked", "secret");
    // The program blocks until a renewal has arrived on a new connection: only that makes the key's TTL grow.
    const program = `import { execFileSync } from "node:child_process";
        import { connect, setLog } from "fencelock";
        let isReported = false;
        setLog(({ message }) => void (isReported ||= /credentials function failed.*blocks its event loop/.test(message)));
        const redis = (...words) => Number(execFileSync("redis-cli", ["-h", "127.0.0.1", "-p", "${server.port}", ...words]));
        const client = await connect(undefined, { credentials: () => ({ username: "blocked", password: "secret" }) });
        const lease = await client.lock("blocked", { ttl: 20_000 }).acquire();
        const killed = redis("CLIENT", "KILL", "USER", "blocked");
        for (let last = Infinity, left; (left = redis("PTTL", "blocked")) > 0 && left <= last; last = left) {
            Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200);
        }
        console.log(killed > 0, redis("EXISTS", "blocked"));
        // The standby thread of the WebAssembly module does not wait for the function, and logs that.
        while (client.module === "wasm" && !isReported) await new Promise((done) => setTimeout(done, 5));`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "true 1\n", errors);
});

test("a function can start a child process, and stop it by a signal", async () => {
    await rotate("parent", "secret");
    const credentials = async () => {
        const child = spawn("sleep", ["600"]);
        await once(child, "spawn");
        child.kill();
        assert.deepEqual(await once(child, "exit"), [null, "SIGTERM"]);
        return { username: "parent", password: "secret" };
    };
    await using client = await connect(server.url, { ...PATIENT, credentials });
    await client.inspect("parent");
});
