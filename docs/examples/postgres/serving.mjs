// Runs an example as a service does. test_postgres.py sends the requests, and reads the responses.
import { createInterface } from "node:readline";

/** Calls `request` for each line of the input, and prints how it ended. */
export async function serve(request, sqlstate) {
    for await (const _ of createInterface({ input: process.stdin })) {
        request().then(
            () => console.log("response: ok"),
            (error) => console.log(`response: ${sqlstate(error) ?? JSON.stringify(error.stack)}`),
        );
    }
}
