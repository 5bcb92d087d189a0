// Runs the fixtures for Jest with each module, and checks that Jest reports no open handle.

import assert from "node:assert/strict";
import { cpSync } from "node:fs";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { projectWith, runIn } from "./project.mjs";
import { HANG_LIMIT, PACKAGE, RUNTIMES, startServer } from "./server.mjs";

async function runJest(t: TestContext, module: "native" | "wasm", fixture: string, settings: object): Promise<void> {
    const server = await startServer();
    t.after(server.stop);
    const project = projectWith(module);
    cpSync(join(PACKAGE, "test/fixtures", fixture), join(project, "lock.test.js"));
    const config = {
        rootDir: project,
        cacheDirectory: join(project, "cache"),
        // Jest names a test that hangs, if it notices that before this file's own limit does.
        testTimeout: HANG_LIMIT * 0.75,
        transform: {},
        ...settings,
    };
    const command = [join(RUNTIMES, "jest"), "--detectOpenHandles", "--config", JSON.stringify(config)] as const;
    const { status, output } = await runIn(project, command, { FENCELOCK_URL: server.url, FENCELOCK_MODULE: module });
    assert.equal(status, 0, output);
    assert.doesNotMatch(output, /open handle/);
}

for (const module of ["native", "wasm"] as const) {
    for (const environment of ["node", "jsdom"]) {
        test(`the ${module} module works in Jest's environment ${environment}, with fake timers`, (t) =>
            runJest(t, module, "in-jest.cjs", {
                testEnvironment: join(RUNTIMES, `../jest-environment-${environment}`),
                fakeTimers: { enableGlobally: true },
            }));
    }

    test(`the ${module} module leaves no handle open in Jest`, (t) =>
        runJest(t, module, "closing-in-jest.cjs", { modulePaths: [join(PACKAGE, "node_modules")] }));
}
