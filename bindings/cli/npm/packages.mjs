// Lays out the npm packages of the CLI: `fencelock-cli`, or the one with a platform's executable.
// Arguments: the output folder; for a platform also its target, its executable and its licence notices.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { version, writePackage, writePlatforms } from "../../../node/scripts/packages.mjs";

const here = fileURLToPath(new URL(".", import.meta.url));
const [, , into, target, program, notice] = process.argv;
if (into === undefined) {
    throw new Error("say where to: node packages.mjs FOLDER [TARGET PROGRAM NOTICE]");
}
const main = JSON.parse(readFileSync(join(here, "package.json"), "utf8"));
const optionalDependencies = writePlatforms(into, main, (one, name) => ({
    source: one === target ? program : undefined,
    file: name.startsWith("win32") ? "fencelock.exe" : "fencelock",
    notice,
    description: `The program fencelock for ${name}`,
}));
if (target === undefined) {
    writePackage(
        join(into, main.name),
        { ...main, version, optionalDependencies },
        { "fencelock.mjs": join(here, "fencelock.mjs"), "README.md": join(here, "../README.md") },
    );
}
