// Tests the package's types with each module resolution of TypeScript.

import assert from "node:assert/strict";
import { cpSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { projectWith, runIn } from "./project.mjs";
import { LONG, PACKAGE, RUNTIMES } from "./server.mjs";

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

for (const [module, resolution, ...files] of [
    ["commonjs", "node10", "a.ts"],
    ["node16", "node16", "a.cts", "a.mts"],
    ["esnext", "bundler", "a.ts"],
    ["preserve", "bundler", "a.ts", "a.cts", "a.mts"],
] as const) {
    test(`all entry points have types with module ${module}`, { skip: !LONG && "only in make test-all" }, async () => {
        const project = projectWith("wasm");
        for (const name of ["@types/node", "undici-types", "@opentelemetry/api"]) {
            cpSync(join(PACKAGE, "node_modules", name), join(project, "node_modules", name), { recursive: true });
        }
        for (const file of files) {
            writeFileSync(join(project, file), PROGRAM);
        }
        const options = ["--noEmit", "--strict", "--esModuleInterop", "--target", "es2022", "--module", module];
        const checked = await runIn(project, [
            join(RUNTIMES, "tsc"),
            ...options,
            "--moduleResolution",
            resolution,
            ...files,
        ]);
        assert.deepEqual(checked, { status: 0, output: "" });
    });
}
