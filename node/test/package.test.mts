// Tests the package as users install it. Every npm command runs offline, as the package has no dependencies.

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { PACKAGE, reportProgress, type Server, startServer } from "./server.mjs";

let server: Server;
const folder = mkdtempSync(join(tmpdir(), "fencelock-package-"));

before(async () => {
    server = await startServer();
});

after(async () => {
    rmSync(folder, { recursive: true });
    await server.stop();
});

/** Runs npm without the `npm_*` variables that an enclosing `npm test` may have set. */
function npm(cwd: string, ...args: string[]): string {
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("npm_")));
    // npm runs `prepare` for a folder and for `pack`. With this setting, that script leaves the native module alone.
    env.FENCELOCK_PREBUILT ??= join(PACKAGE, "../target/debug");
    reportProgress();
    const options = ["--offline", "--no-audit", "--no-fund", "--loglevel=error"];
    const npm = process.env.FENCELOCK_NPM?.split(" ") ?? ["npm"];
    const [program, ...first] = npm as [string, ...string[]];
    return execFileSync(program, [...first, ...args, ...options], { cwd, encoding: "utf8", env });
}

function project(name: string): string {
    const path = join(folder, name);
    cpSync(join(PACKAGE, "package.json"), join(path, "package.json"));
    writeFileSync(join(path, "package.json"), '{ "name": "fresh", "version": "1.0.0" }');
    return path;
}

const WORK = `const client = await connect(process.argv[2]);
    const lease = await client.lock("package").acquire();
    console.log(lease.isHeld(), lease.fence > 0);
    await lease.release();
    await client.close();`;

/** Checks that the package installed in a project works through both `import` and `require`. */
function assertWorks(project: string): void {
    writeFileSync(join(project, "a.mjs"), `import { connect } from "fencelock"; ${WORK}`);
    writeFileSync(join(project, "b.cjs"), `const { connect } = require("fencelock"); (async () => { ${WORK} })();`);
    for (const program of ["a.mjs", "b.cjs"]) {
        const output = execFileSync(process.execPath, [program, server.url], { cwd: project, encoding: "utf8" });
        assert.equal(output, "true true\n");
    }
}

test("import and require give the same exports", async () => {
    const required = createRequire(import.meta.url)("fencelock");
    assert.deepEqual({ ...(await import("fencelock")) }, { ...required });
});

test("the package works after npm install of its folder", () => {
    const fresh = project("folder");
    npm(fresh, "install", PACKAGE);
    assertWorks(fresh);
});

test("the packed tarball has exactly the needed files, and works on its own", () => {
    const [packed] = JSON.parse(npm(PACKAGE, "pack", "--json", "--pack-destination", folder));
    const names: string[] = packed.files.map(({ path }: { path: string }) => path);
    const native = names.filter((name) => name.endsWith(".node"));
    assert.equal(native.length, 1);
    for (const name of ["README.md", "package.json", "dist/index.js", "dist/index.mjs", "dist/index.d.ts"]) {
        assert.ok(names.includes(name), name);
    }
    assert.ok(names.includes("dist/index.d.mts"));
    const others = names.filter((name) => !/^(dist\/.*\.(js|mjs|ts|mts)|README\.md|package\.json)$/.test(name));
    assert.deepEqual(others, ["dist/fencelock-redis.wasm", ...native]);
    const fresh = project("tarball");
    npm(fresh, "install", join(folder, packed.filename));
    assertWorks(fresh);
});

test("the native module may come in the package of its platform", () => {
    const script = join(PACKAGE, "scripts/platform.mjs");
    const published = join(folder, "published");
    execFileSync(process.execPath, [script, published], { encoding: "utf8" });
    const [platform] = readdirSync(published).filter((name) => name !== "fencelock");
    assert.ok(platform);
    const main = JSON.parse(readFileSync(join(published, "fencelock/package.json"), "utf8"));
    assert.equal(main.optionalDependencies[`fencelock-${platform}`], main.version);
    // Tools that trace a program's files, such as Vercel's, only find a `require` with a literal name.
    const loads = readFileSync(join(published, "fencelock/dist/engine/binary.js"), "utf8");
    for (const name of Object.keys(main.optionalDependencies)) {
        assert.ok(loads.includes(`require("${name}")`), name);
    }
    const packed = ["fencelock", platform].map((name) => {
        const [{ filename }] = JSON.parse(npm(join(published, name), "pack", "--json", "--pack-destination", folder));
        return join(folder, filename);
    });
    const fresh = project("platform");
    npm(fresh, "install", "--omit=optional", ...packed);
    assertWorks(fresh);
    rmSync(join(fresh, "node_modules", `fencelock-${platform}`), { recursive: true });
    // Without the platform's package, the WebAssembly module takes over.
    assertWorks(fresh);
    const env = { ...process.env, FENCELOCK_MODULE: "native" };
    const failed = spawnSync(process.execPath, ["a.mjs", server.url], { cwd: fresh, encoding: "utf8", env });
    assert.equal(failed.status, 1);
    assert.match(failed.stderr, /no native module for .*Cannot find module .*Leave FENCELOCK_MODULE out.*with Rust/);
});
