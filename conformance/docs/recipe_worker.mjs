// Calls the functions of one recipe for test_recipes.py. recipe_worker.py describes the input and the output.

import { once } from "node:events";
import { createInterface } from "node:readline";
import { Lease } from "fencelock";

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const report = (...event) => console.log(JSON.stringify(event));

async function read() {
    const { done, value } = await lines.next();
    return done ? process.exit() : JSON.parse(value);
}

async function ask(name, ...values) {
    const lease = values.find((one) => one instanceof Lease);
    report(name, ...values.filter((one) => one !== lease));
    const [action, value] = await read();
    if (action === "raise") throw new Error(value);
    if (action === "return after loss" && !lease.signal.aborted) await once(lease.signal, "abort");
    return value;
}

function askBeforeNextRelease() {
    const { release } = Lease.prototype;
    Lease.prototype.release = async function () {
        Lease.prototype.release = release;
        await ask("release");
        await this.release();
    };
}

function setClock(seconds) {
    Date.now = () => seconds * 1000;
}

/** Makes concurrent calls, and counts their results and error messages. */
async function callTogether(count, name, ...values) {
    const calls = Array.from({ length: count }, () => functions[name](...values).catch((error) => error.message));
    const counts = {};
    for (const outcome of await Promise.all(calls)) counts[outcome] = (counts[outcome] ?? 0) + 1;
    return counts;
}

const toArgument = (value) => (value.startsWith?.("@") ? ask.bind(null, value.slice(1)) : value);
const functions = { ...(await import(`./${process.argv[2]}.mjs`)), askBeforeNextRelease, callTogether, setClock };

for (;;) {
    const [name, ...values] = await read();
    const camelCase = name.replaceAll(/_(.)/g, (_, letter) => letter.toUpperCase());
    try {
        report("returned", await functions[camelCase](...values.map(toArgument)));
    } catch (error) {
        console.error(error);
        report("raised", error.name);
    }
}
