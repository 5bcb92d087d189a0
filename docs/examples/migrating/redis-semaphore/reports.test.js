import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { redis, report } from "./reports.js";

after(() => redis.quit());

test("each report is rendered once, and two at a time at most", async () => {
    let [calls, running, most] = [0, 0, 0];
    const render = async (name) => {
        calls += 1;
        most = Math.max(most, ++running);
        await pause(50);
        running -= 1;
        return name.toUpperCase();
    };
    const names = [..."abcdabcd"];
    assert.deepEqual(await Promise.all(names.map((name) => report(name, render))), [..."ABCDABCD"]);
    assert.equal(calls, 4);
    assert.ok(most <= 2);
});
