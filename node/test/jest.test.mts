// Runs fixtures/in-jest.cjs in Jest with fake timers: with each module, and in the environments node and jsdom.

import assert from "node:assert/strict";
import { cpSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { projectWith, runIn } from "./project.mjs";
import { HANG_LIMIT, PACKAGE, RUNTIMES, startServer } from "./server.mjs";

for (const module of ["native", "wasm"] as const) {
    for (const environment of ["node", "jsdom"]) {
        test(`the ${module} module works in Jest's environment ${environment}, with fake timers`, async (t) => {
            const server = await startServer();
            t.after(server.stop);
            const project = projectWith(module);
            cpSync(join(PACKAGE, "test/fixtures/in-jest.cjs"), join(project, "lock.test.js"));
            const config = {
                rootDir: project,
                cacheDirectory: join(project, "cache"),
                testEnvironment: join(RUNTIMES, `../jest-environment-${environment}`),
                fakeTimers: { enableGlobally: true },
                // Jest names a test that hangs, if it notices that before this file's own limit does.
                testTimeout: HANG_LIMIT * 0.75,
                transform: {},
            };
            const command = [join(RUNTIMES, "jest"), "--runInBand", "--config", JSON.stringify(config)] as const;
            const { status, output } = await runIn(project, command, {
                FENCELOCK_URL: server.url,
                FENCELOCK_MODULE: module,
            });
            assert.equal(status, 0, output);
        });
    }
}
