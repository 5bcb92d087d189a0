// A reporter for `node --test` that writes one line of JSON for each test, which reports.py reads.

import { inspect } from "node:util";

export default async function* report(events) {
    const printed = new Map();
    for await (const { type, data } of events) {
        if (type === "test:stdout" || type === "test:stderr") {
            printed.set(data.file, (printed.get(data.file) ?? "") + data.message);
        }
        const error = data?.details?.error;
        const isResult = type === "test:pass" ? data.details.type !== "suite" : type === "test:fail";
        // The subtest that failed has a line of its own.
        if (!isResult || error?.failureType === "subtestsFailed") {
            continue;
        }
        const test = { name: data.name, file: data.file ?? data.name, skip: data.skip ?? data.todo };
        if (error) {
            const cause = error.cause ?? error;
            const marker = error.failureType === "testTimeoutFailure" ? "[timing] " : "";
            test.message = marker + (cause.message ?? String(cause));
            test.details = `${inspect(cause)}\n${printed.get(data.file) ?? printed.get(data.name) ?? ""}`;
        }
        yield `${JSON.stringify(test)}\n`;
    }
}
