// Writes npm packages as they are published: one per platform with the native code, and the main package that users install.

import { copyFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

const root = fileURLToPath(new URL("../..", import.meta.url));
export const { napi, version } = JSON.parse(readFileSync(join(root, "node/package.json"), "utf8"));
const licenses = ["LICENSE-APACHE", "LICENSE-MIT"];
/** The file with the licences of what is compiled into a package. scripts/release/notices.py writes it. */
export const NOTICE = "NOTICE-THIRD-PARTY.txt";

/** Maps a Rust target to npm's platform fields: `x86_64-unknown-linux-gnu` is `linux-x64-gnu` in Node. */
function platform(target) {
    const [machine, , system, libc] = target.split("-");
    const cpu = machine === "x86_64" ? "x64" : "arm64";
    switch (system) {
        case "darwin":
            return { name: `darwin-${cpu}`, os: ["darwin"], cpu: [cpu] };
        case "windows":
            return { name: `win32-${cpu}-${libc}`, os: ["win32"], cpu: [cpu] };
        default:
            return { name: `linux-${cpu}-${libc}`, os: ["linux"], cpu: [cpu], libc: [libc === "gnu" ? "glibc" : libc] };
    }
}

/** Writes a package, and prints its folder. `files` maps each name in the package to its source path. */
export function writePackage(folder, description, files) {
    mkdirSync(folder, { recursive: true });
    for (const [name, source] of Object.entries(files)) {
        copyFileSync(source, join(folder, name));
    }
    // Both licences must be distributed with the code.
    for (const name of licenses) {
        copyFileSync(join(root, name), join(folder, name));
    }
    const listed = [...(description.files ?? []), ...Object.keys(files), ...licenses];
    writeFileSync(join(folder, "package.json"), `${JSON.stringify({ ...description, files: listed }, null, 2)}\n`);
    console.log(folder);
}

/**
 * Writes a package for each platform whose binary exists. `native` returns the binary's `source`, its `file` name in the package,
 * its `notice`, and further fields of package.json. Returns the optional dependencies of the main package.
 */
export function writePlatforms(into, { name: main, license, repository, engines }, native) {
    const dependencies = {};
    for (const target of napi.targets) {
        const { name, ...where } = platform(target);
        // npm's filter for spam has often refused new packages with `win32` in their name.
        const packageName = `${main}-${name.replace(/^win32-(\w+)-msvc$/, "windows-$1")}`;
        dependencies[packageName] = version;
        const { source, file, notice, ...more } = native(target, name);
        if (source !== undefined && existsSync(source)) {
            const description = { name: packageName, version, license, repository, engines, ...where, ...more };
            writePackage(join(into, name), description, { [file]: source, ...(notice && { [NOTICE]: notice }) });
        }
    }
    return dependencies;
}
