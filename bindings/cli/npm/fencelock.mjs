#!/usr/bin/env node
// Runs the executable from the npm package for this platform.

import { spawn } from "node:child_process";
import { createRequire } from "node:module";

const { platform, arch } = process;
const isWindows = platform === "win32";
const libcs = platform === "linux" ? ["-gnu", "-musl"] : [""];
const names = libcs.map((libc) => `fencelock-cli-${isWindows ? "windows" : platform}-${arch}${libc}`);

/** Returns the executable's path. npm installs only the package that matches the platform. */
function find() {
    const require = createRequire(import.meta.url);
    for (const name of names) {
        try {
            return require.resolve(`${name}/fencelock${isWindows ? ".exe" : ""}`);
        } catch {
            // Not installed; try the package for the other libc.
        }
    }
    console.error(`fencelock: this install has no program for ${platform}-${arch}; build the command with Rust`);
    process.exit(69);
}

// Makes the executable exit if this process is killed.
const env = { ...process.env, FENCELOCK_ENDS_WITH_PARENT: "1" };
const program = spawn(find(), process.argv.slice(2), { stdio: "inherit", env });
if (isWindows) {
    // The console sends these to the program, too. A kill would end it before it has released its lock.
    process.on("SIGINT", () => {}).on("SIGBREAK", () => {});
} else {
    for (const signal of ["SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR2"]) {
        process.on(signal, () => program.kill(signal));
    }
}
program.on("error", (error) => {
    console.error(`fencelock: ${error.message}`);
    process.exitCode = 126;
});
program.on("exit", (code, signal) => {
    if (signal === null) {
        process.exit(code);
    }
    process.removeAllListeners(signal);
    process.kill(process.pid, signal);
});
