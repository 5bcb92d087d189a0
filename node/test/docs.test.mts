// Compiles the examples of the manual and of the API documentation with strict settings, and runs each as its own program. An example
// that follows a comment with a file name is left to conformance/docs/test_services.py.

import assert from "node:assert/strict";
import { execFile, spawnSync } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { after, before, test } from "node:test";
import { promisify } from "node:util";
import { HANG_LIMIT, PACKAGE, type Server, startServer } from "./server.mjs";

const ROOT = join(PACKAGE, "..");
/** Each run has its own folder, as several suites may run this file at once. */
const FOLDER = mkdtempSync(join(PACKAGE, "build/docs-"));

let server: Server;

interface Example {
    name: string;
    /** The name of the program's file, without its extension. */
    program: string;
    /** The expected standard output; `undefined` if it is not checked. */
    output?: string;
}

/** Writes an example that begins at `index` of a file's text as a program. */
function writeExample(file: string, text: string, index: number, language: string, code: string): Example {
    const name = `${file}:${text.slice(0, index).split("\n").length}`;
    const program = name.replaceAll(/\W+/g, "_");
    writeFileSync(join(FOLDER, `${program}.m${language}`), code);
    return { name, program };
}

function writeManualExamples(): Example[] {
    const found: Example[] = [];
    const pages = readdirSync(join(ROOT, "docs"), { withFileTypes: true })
        .filter((entry) => entry.isDirectory())
        .flatMap((folder) => readdirSync(join(ROOT, "docs", folder.name)).map((name) => `${folder.name}/${name}`))
        .filter((name) => name.endsWith(".md"));
    for (const file of ["README.md", "node/README.md", ...pages.map((page) => `docs/${page}`)]) {
        const text = readFileSync(join(ROOT, file), "utf8");
        for (const block of text.matchAll(/(?<! -->\n)^```(ts|js)\n(.*?)^```$/gms)) {
            found.push(writeExample(file, text, block.index, block[1] as string, block[2] as string));
        }
    }
    for (const name of ["beside_redlock.mjs", "checkout.mts", "metrics.mts"]) {
        const file = `docs/examples/${name}`;
        const code = readFileSync(join(ROOT, file), "utf8");
        found.push(writeExample(file, code, 0, name.slice(-2), code));
    }
    return found;
}

/** Writes each `@example` of the doc comments. Its `// prints:` comments, in order, are its expected output. */
function writeApiExamples(): Example[] {
    const found: Example[] = [];
    const sources = readdirSync(join(PACKAGE, "lib"), { recursive: true, encoding: "utf8" });
    for (const source of sources.filter((name) => name.endsWith(".ts"))) {
        const file = `node/lib/${source}`;
        const text = readFileSync(join(ROOT, file), "utf8");
        for (const block of text.matchAll(/@example\n *\* ```ts\n(.*?)^ *\* ```$/gms)) {
            const code = (block[1] as string).replaceAll(/^ *\* ?/gm, "");
            const output = [...code.matchAll(/\/\/ prints: (.*\n)/g)].map(([, line]) => line).join("");
            found.push({ ...writeExample(file, text, block.index, "ts", code), output });
        }
    }
    return found;
}

const manualExamples = writeManualExamples();
const apiExamples = writeApiExamples();

before(async () => {
    server = await startServer();
    const config = {
        extends: "../../tsconfig.json",
        compilerOptions: { rootDir: ".", outDir: "." },
        include: ["*.mts"],
        exclude: [],
    };
    writeFileSync(join(FOLDER, "tsconfig.json"), JSON.stringify(config));
    const compiled = spawnSync(join(PACKAGE, "node_modules/.bin/tsc"), ["-p", FOLDER], { encoding: "utf8" });
    assert.equal(compiled.status, 0, `${relative(ROOT, FOLDER)}: ${compiled.stdout}`);
});

after(async () => {
    await server.stop();
    rmSync(FOLDER, { recursive: true });
});

test("the manual has examples", () => assert.ok(manualExamples.length > 5));

test("Client, Lock and Lease have examples with checked output", () => {
    for (const file of ["client.ts", "lock.ts", "lease.ts"]) {
        assert.ok(
            apiExamples.some(({ name, output }) => name.startsWith(`node/lib/api/${file}:`) && output),
            file,
        );
    }
});

for (const { name, program, output } of [...manualExamples, ...apiExamples]) {
    test(name, async () => {
        const env = { ...process.env, FENCELOCK_URL: server.url, REDIS_URL: server.url };
        const options = { env, cwd: FOLDER, timeout: HANG_LIMIT };
        const { stdout, stderr } = await promisify(execFile)(process.execPath, [`${program}.mjs`], options);
        assert.equal(
            stderr.replaceAll(/^.*FencelockWarning: lease lost.*\n|^\(Use `node --trace-warnings.*\n/gm, ""),
            "",
        );
        if (output !== undefined) {
            assert.equal(stdout, output);
        }
    });
}
