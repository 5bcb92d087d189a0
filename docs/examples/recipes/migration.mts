// migration.py says how this recipe works, and what can go wrong.

import type { Lease } from "fencelock";
import { locks } from "./clients.mts";

type Apply = (step: number, lease: Lease) => Promise<unknown>;

export async function migrate(latest: number, version: () => Promise<number>, apply: Apply): Promise<void> {
    if ((await version()) >= latest) return;
    const lease = await locks.lock("migration", { ttl: 30_000, outlastOutage: true }).acquire();
    try {
        // An earlier holder may have applied steps.
        for (let done = await version(); done < latest; done = await version()) {
            lease.check();
            await apply(done + 1, lease);
        }
        lease.check();
    } finally {
        await lease.release().catch(() => {});
    }
}
