// Writes packages as they are published: one for each platform with what is native, and one that all install.

import { copyFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

const root = fileURLToPath(new URL("../..", import.meta.url));
export const { napi, version } = JSON.parse(readFileSync(join(root, "node/package.json"), "utf8"));
const licenses = ["LICENSE-APACHE", "LICENSE-MIT"];
/** The file with the licences of what is compiled into a package. scripts/release/notices.py writes it. */
export const NOTICE = "NOTICE-THIRD-PARTY.txt";

/** `x86_64-unknown-linux-gnu` is `linux-x64-gnu` to Node. */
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

/** Writes a package with these files, by their names in it, and says where it is. */
export function writePackage(folder, description, files) {
    mkdirSync(folder, { recursive: true });
    for (const [name, source] of Object.entries(files)) {
        copyFileSync(source, join(folder, name));
    }
    // Both licences ask to be passed on.
    for (const name of licenses) {
        copyFileSync(join(root, name), join(folder, name));
    }
    const listed = [...(description.files ?? []), ...Object.keys(files), ...licenses];
    writeFileSync(join(folder, "package.json"), `${JSON.stringify({ ...description, files: listed }, null, 2)}\n`);
    console.log(folder);
}

/**
 * Writes a package for each platform for which there is something: `native` gives its `source`, the `file` that it is
 * to be, its `notice`, and what else describes it. Returns the dependencies of the package that all install.
 */
export function writePlatforms(into, { name: main, license, repository, engines }, native) {
    const dependencies = {};
    for (const target of napi.targets) {
        const { name, ...where } = platform(target);
        dependencies[`${main}-${name}`] = version;
        const { source, file, notice, ...more } = native(target, name);
        if (source !== undefined && existsSync(source)) {
            const description = { name: `${main}-${name}`, version, license, repository, engines, ...where, ...more };
            writePackage(join(into, name), description, { [file]: source, ...(notice && { [NOTICE]: notice }) });
        }
    }
    return dependencies;
}
