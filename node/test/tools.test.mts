// Tests the package with a project's tools: a bundler, and TypeScript with each module resolution.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { LONG, PACKAGE } from "./server.mjs";

const RUNTIMES = join(process.env.CARGO_TARGET_DIR ?? join(PACKAGE, "../target"), "tools/runtimes/node_modules/.bin");

/** Each expected error shows that the import has a type. */
const PROGRAM = `import { connect } from "fencelock";
import { FencelockInstrumentation } from "fencelock/otel";
import { Mutex } from "fencelock/redis-semaphore";
import Redlock, { Redlock as Sesame } from "fencelock/redlock";
import Redlock4 from "fencelock/redlock4";

export const acquire = (redlock: Redlock) => redlock.acquire(["a"], 1000);
${[
    "connect()",
    "new FencelockInstrumentation()",
    'new Mutex(null!, "a")',
    "new Redlock([])",
    "new Sesame([])",
    "new Redlock4([])",
]
    .map((value) => `// @ts-expect-error\n${value}.missing;`)
    .join("\n")}`;

const folder = mkdtempSync(join(tmpdir(), "fencelock-tools-"));
after(() => rmSync(folder, { recursive: true }));
for (const name of ["package.json", "dist", ...readdirSync(PACKAGE).filter((name) => name.endsWith(".node"))]) {
    cpSync(join(PACKAGE, name), join(folder, "project/node_modules/fencelock", name), { recursive: true });
}

function run(program: string, ...args: string[]): { status: number | null; output: string } {
    const env = { ...process.env, FENCELOCK_MODULE: "" };
    const { status, stdout, stderr } = spawnSync(program, args, {
        cwd: join(folder, "project"),
        encoding: "utf8",
        env,
    });
    return { status, output: stdout + stderr };
}

test("esbuild copies the native module, or stops at it", () => {
    const program = 'require("fencelock").connect("memory:").then((client) => console.log(client.module));';
    writeFileSync(join(folder, "project/main.js"), program);
    const bundle = ["main.js", "--bundle", "--platform=node", "--format=cjs", "--outdir=../out", "--log-level=warning"];
    assert.match(run(join(RUNTIMES, "esbuild"), ...bundle).output, /No loader is configured for ".node" files/);
    assert.deepEqual(run(join(RUNTIMES, "esbuild"), ...bundle, "--loader:.node=copy"), { status: 0, output: "" });
    assert.deepEqual(run(process.execPath, "../out/main.js"), { status: 0, output: "native\n" });
});

for (const [module, resolution, ...files] of [
    ["commonjs", "node10", "a.ts"],
    ["node16", "node16", "a.cts", "a.mts"],
    ["esnext", "bundler", "a.ts"],
    ["preserve", "bundler", "a.ts", "a.cts", "a.mts"],
] as const) {
    test(`all entry points have types with module ${module}`, { skip: !LONG && "only in make test-all" }, () => {
        for (const name of ["@types/node", "undici-types", "@opentelemetry/api"]) {
            cpSync(join(PACKAGE, "node_modules", name), join(folder, "project/node_modules", name), {
                recursive: true,
            });
        }
        for (const file of files) {
            writeFileSync(join(folder, "project", file), PROGRAM);
        }
        const options = ["--noEmit", "--strict", "--esModuleInterop", "--target", "es2022", "--module", module];
        const checked = run(join(RUNTIMES, "tsc"), ...options, "--moduleResolution", resolution, ...files);
        assert.deepEqual(checked, { status: 0, output: "" });
    });
}
