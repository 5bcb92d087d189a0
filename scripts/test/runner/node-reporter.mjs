// A reporter for `node --test` that writes one line of JSON for each test, which reports.py reads.

import { resolve } from "node:path";
import { inspect } from "node:util";

const line = (test) => `${JSON.stringify(test)}\n`;
const isSame = (a, b) => a.file === b.file && a.name === b.name;

export default async function* report(events) {
    const printed = new Map();
    const unfinished = [];
    for await (const { type, data } of events) {
        if (type === "test:stdout" || type === "test:stderr") {
            printed.set(data.file, (printed.get(data.file) ?? "") + data.message);
        }
        // Node also enqueues each file as a test, but reports it only if it has no other failure.
        if (type === "test:enqueue" && data.file && resolve(data.name) !== resolve(data.file)) {
            unfinished.push(data);
        }
        // An error that is thrown after its test has ended.
        if (type === "test:diagnostic" && data.message.includes("generated asynchronous activity")) {
            yield line({ name: "uncaught error", file: data.file ?? "", message: data.message, details: data.message });
        }
        if (type !== "test:pass" && type !== "test:fail") {
            continue;
        }
        const position = unfinished.findIndex((test) => isSame(test, data));
        if (position >= 0) {
            unfinished.splice(position, 1);
        }
        const { error } = data.details;
        const test = { name: data.name, file: data.file ?? data.name, skip: data.skip ?? data.todo };
        // The tests in a suite, and a subtest that failed, have lines of their own.
        if (error ? error.failureType === "subtestsFailed" : data.details.type === "suite" && !test.skip) {
            continue;
        }
        if (error) {
            // A name pattern would skip the parent of a nested test.
            test.selectable = data.nesting === 0;
            const cause = error.cause ?? error;
            test.message = cause.message ?? String(cause);
            test.details = `${inspect(cause)}\n${printed.get(data.file) ?? printed.get(data.name) ?? ""}`;
        }
        yield line(test);
    }
    for (const { name, file } of unfinished) {
        const message = "the process of this file ended before the test did";
        yield line({ name, file, message, details: `${message}\n${printed.get(file) ?? ""}` });
    }
}
