// Lays out the packages as they are published: the native module in a package for its platform, and `fencelock` without it.
// Usage: platform.mjs FOLDER [TARGET LIBRARY NOTICE]. With a target, its native module and that module's third-party notices, only
// the package for this target is written.

import { cpSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { NOTICE, writePackage, writePlatforms } from "./packages.mjs";

const here = fileURLToPath(new URL("..", import.meta.url));
const [, , into, onlyTarget, library, notice] = process.argv;
if (into === undefined) {
    throw new Error("say where to: node scripts/platform.mjs FOLDER [TARGET LIBRARY NOTICE]");
}
const main = JSON.parse(readFileSync(join(here, "package.json"), "utf8"));

const optionalDependencies = writePlatforms(into, main, (target, name) => {
    const file = `fencelock.${name}.node`;
    return {
        source: (onlyTarget ?? target) === target ? (library ?? join(here, file)) : undefined,
        file,
        notice,
        main: file,
        description: `fencelock's native module for ${name}`,
    };
});
if (onlyTarget === undefined) {
    const { scripts: _scripts, devDependencies: _tools, napi: _napi, ...rest } = main;
    const folder = join(into, "fencelock");
    cpSync(join(here, "dist"), join(folder, "dist"), { recursive: true });
    // Go has the same WebAssembly module, and so the same notices.
    const files = { "README.md": join(here, "README.md"), [NOTICE]: join(here, "../bindings/go", NOTICE) };
    writePackage(folder, { ...rest, files: ["dist"], optionalDependencies }, files);
}
