// redlock for bench/second_holders.py, with its default retries.

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Redis } from "ioredis";
import Redlock from "redlock";

const NAME = "invoice";
const FREE_NAME = "report";
const POLL_MS = 100;
// Only `using` renews a lock, and then near its end. So the TTL outlasts the work.
const TTL_MS = 120_000;

const connect = (url) => new Redlock([new Redis(url)]);
const acquire = (redlock, name) => redlock.acquire([name], TTL_MS);
const outcome = (promise) => promise.then(() => 1).catch(() => 0);

let clients = [];
let locks = [];
const granted = [];
const times = [];

async function poll(redlock, name) {
    while (!(await outcome(acquire(redlock, name)))) {
        await sleep(POLL_MS);
    }
}

async function rival(redlock) {
    const index = granted.push(0) - 1;
    await poll(redlock, NAME);
    granted[index] = 1;
}

async function timeFreeLock(redlock) {
    const begun = performance.now();
    await poll(redlock, FREE_NAME);
    times.push((performance.now() - begun) / 1000);
}

const requests = {
    hello() {
        const manifest = readFileSync(new URL("node_modules/redlock/package.json", import.meta.url));
        return [`version=${JSON.parse(manifest).version.replace("v", "")}`];
    },
    connect(...urls) {
        clients = urls.map(connect);
    },
    async hold() {
        locks = await Promise.all(clients.map((redlock) => acquire(redlock, NAME)));
    },
    release: () => Promise.all(locks.map((lock) => outcome(lock.release()))),
    poll: () => clients.forEach(rival),
    granted: () => granted,
    time: (index) => void timeFreeLock(clients[index]),
    join(url) {
        const redlock = connect(url);
        timeFreeLock(redlock);
        rival(redlock);
    },
    times: () => times,
};

for await (const line of createInterface({ input: process.stdin })) {
    const [request, ...words] = line.split(" ");
    console.log(["ok", ...((await requests[request](...words)) ?? [])].join(" "));
}
process.exit(0);
