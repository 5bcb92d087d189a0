// Tests bundles of esbuild, which run in a folder without `node_modules`.

import assert from "node:assert/strict";
import { cpSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { projectWith, runIn, temporaryFolder } from "./project.mjs";
import { PACKAGE, RUNTIMES, STANDBY_TTL, serve, server } from "./server.mjs";

const ESBUILD = [join(RUNTIMES, "esbuild"), "main.mjs", "--bundle", "--platform=node", "--log-level=warning"] as const;

/** Uses every entry point, and blocks for a whole TTL, which the lease only survives if the standby thread runs. */
const BLOCKING_PROGRAM = `import { connect } from "fencelock";
import { FencelockInstrumentation } from "fencelock/otel";
import { Mutex } from "fencelock/redis-semaphore";
import Redlock from "fencelock/redlock";
import Redlock4 from "fencelock/redlock4";

connect().then(async (client) => {
    new FencelockInstrumentation();
    const name = process.argv[1];
    await new Redlock([client]).using([name], 300_000, async () => {});
    await (await new Redlock4([client]).lock(name, 300_000)).unlock();
    await new Mutex(client, name).acquire();
    await client.lock(name, { ttl: ${STANDBY_TTL} }).using((lease) => {
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${STANDBY_TTL});
        console.log(client.module, lease.isHeld());
    });
    await client.close();
});`;

serve();

test("esbuild copies the native module, or stops at it", async () => {
    const [project, deployed] = [projectWith("native"), temporaryFolder()];
    const program =
        'import { connect } from "fencelock"; connect("memory:").then(({ module }) => console.log(module));';
    writeFileSync(join(project, "main.mjs"), program);
    const build = [...ESBUILD, "--format=cjs", `--outdir=${deployed}`] as const;
    assert.match((await runIn(project, build)).output, /No loader is configured for ".node" files/);
    assert.deepEqual(await runIn(project, [...build, "--loader:.node=copy"]), { status: 0, output: "" });
    assert.deepEqual(await runIn(deployed, [process.execPath, "main.js"]), { status: 0, output: "native\n" });
});

describe("a bundle of an install without Rust works, also while it blocks", { concurrency: true }, () => {
    for (const [file, ...options] of [
        ["main.cjs", "--format=cjs"],
        ["main.mjs", "--format=esm", "--minify"],
    ] as const) {
        test(options.join(" "), async () => {
            const [project, deployed] = [projectWith("wasm"), temporaryFolder()];
            const api = "node_modules/@opentelemetry/api";
            cpSync(join(PACKAGE, api), join(project, api), { recursive: true });
            writeFileSync(join(project, "main.mjs"), BLOCKING_PROGRAM);
            const built = await runIn(project, [...ESBUILD, ...options, `--outfile=${join(deployed, file)}`]);
            assert.deepEqual(built, { status: 0, output: "" });
            const ran = await runIn(deployed, [process.execPath, file], { FENCELOCK_URL: server.url });
            assert.deepEqual(ran, { status: 0, output: "wasm true\n" });
        });
    }
});
