// Keeps a file in the folder of results until a test file's process ends by itself. Node does not report a process that
// exits early, nor one that crashes after a test has failed, so reports.py looks for files that are left.

import { rmSync, writeFileSync } from "node:fs";
import { isMainThread } from "node:worker_threads";

if (process.env.NODE_TEST_CONTEXT && isMainThread) {
    const file = `${process.env.FENCELOCK_RESULTS}/${process.pid}.running`;
    writeFileSync(file, process.argv[1]);
    process.once("beforeExit", () => process.once("exit", () => rmSync(file)));
}
