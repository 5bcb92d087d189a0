// A worker that finishes its work at SIGTERM. An uncaught ClosedError would end Node while other work is still running.

import { setTimeout } from "node:timers/promises";
import { ClosedError, connect } from "fencelock";

const client = await connect(); // FENCELOCK_URL
process.on("SIGTERM", () => client.close({ grace: 20_000 }));

try {
    while (true) {
        await client.lock("send-invoices").using(async (lease) => {
            console.log("begun with fencing token", lease.fence);
            await setTimeout(500); // your work
            console.log("finished");
        });
    }
} catch (error) {
    if (!(error instanceof ClosedError)) {
        throw error;
    }
    console.log("told to stop");
}
