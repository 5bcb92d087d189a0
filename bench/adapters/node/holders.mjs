// redlock for bench/second_holders.py, with its default retries.

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Redis } from "ioredis";
import Redlock from "redlock";

const POLL_MS = 100;
// Only `using` renews a lock, and then near its end. So the TTL outlasts the work.
const TTL_MS = 120_000;

const acquire = (redlock) => redlock.acquire(["invoice"], TTL_MS);
const outcome = (promise) => promise.then(() => 1).catch(() => 0);

let clients = [];
let locks = [];
let granted = [];

async function poll(redlock, index) {
    while (!(await outcome(acquire(redlock)))) {
        await sleep(POLL_MS);
    }
    granted[index] = 1;
}

const requests = {
    hello() {
        const manifest = readFileSync(new URL("node_modules/redlock/package.json", import.meta.url));
        return [`version=${JSON.parse(manifest).version.replace("v", "")}`];
    },
    connect(...urls) {
        clients = urls.map((url) => new Redlock([new Redis(url)]));
    },
    async hold() {
        locks = await Promise.all(clients.map(acquire));
    },
    release: () => Promise.all(locks.map((lock) => outcome(lock.release()))),
    poll() {
        granted = clients.map(() => 0);
        clients.forEach(poll);
    },
    granted: () => granted,
};

for await (const line of createInterface({ input: process.stdin })) {
    const [request, ...words] = line.split(" ");
    console.log(["ok", ...((await requests[request](...words)) ?? [])].join(" "));
}
process.exit(0);
