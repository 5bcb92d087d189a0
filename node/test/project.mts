// Test helpers: a user's project with the package installed, and the programs that run in it.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PACKAGE, reportProgress } from "./server.mjs";

const root = mkdtempSync(join(tmpdir(), "fencelock-projects-"));
process.on("exit", () => rmSync(root, { recursive: true }));

/** Returns an empty folder, which lasts as long as this process. */
export function temporaryFolder(): string {
    return mkdtempSync(join(root, "folder-"));
}

/** Returns a project's folder with the package as an install leaves it: with Rust for `"native"`, and otherwise without. */
export function projectWith(module: "native" | "wasm"): string {
    const folder = temporaryFolder();
    const native = readdirSync(PACKAGE).filter((name) => module === "native" && name.endsWith(".node"));
    for (const name of ["package.json", "dist", ...native]) {
        cpSync(join(PACKAGE, name), join(folder, "node_modules/fencelock", name), { recursive: true });
    }
    return folder;
}

/** Runs a command in a folder, and returns its exit status with all its output. The package chooses its module by itself. */
export async function runIn(
    cwd: string,
    [program, ...args]: readonly [string, ...string[]],
    variables: Record<string, string> = {},
): Promise<{ status: number | null; output: string }> {
    const child = spawn(program, args, { cwd, env: { ...process.env, FENCELOCK_MODULE: "", ...variables } });
    const kill = () => child.kill("SIGKILL");
    process.on("exit", kill);
    let output = "";
    for (const stream of [child.stdout, child.stderr]) {
        stream.on("data", (data) => {
            output += data;
            reportProgress();
        });
    }
    const [status] = await once(child, "close");
    process.off("exit", kill);
    return { status, output };
}
