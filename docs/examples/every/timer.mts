// Runs a periodic job on one host. Node's periods are in ms. Catch errors from `every`, because an unhandled rejection
// would end the process at the first outage. The longest interval that `setInterval` supports is 24 days.

import { connect, type Lease } from "fencelock";

const locks = await connect(process.env.FENCELOCK_URL, { lazy: true });

async function cleanUp(lease: Lease): Promise<void> {
    console.log("cleaning up with fencing token", lease.fence);
}

const cleanUpIfDue = () => locks.every("cleanup", 60_000, cleanUp).catch(console.error);
void cleanUpIfDue();
setInterval(cleanUpIfDue, 60_000);
