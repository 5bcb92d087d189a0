import assert from "node:assert/strict";
import { after, test } from "node:test";
import { mayRemind, redis, transfer } from "./bank.js";

after(() => redis.quit());

test("transfers in both directions lose no money", async () => {
    await redis.hset("balances", { ada: 100, bo: 100 });
    await Promise.all(
        [1, 2, 3, 4].flatMap((amount) => [transfer("ada", "bo", 2 * amount), transfer("bo", "ada", amount)]),
    );
    assert.deepEqual(await redis.hgetall("balances"), { ada: "90", bo: "110" });
});

test("a customer gets one reminder", async () => {
    assert.deepEqual([await mayRemind("ada"), await mayRemind("ada")], [true, false]);
    assert.ok((await redis.pttl("reminder:ada")) > 0);
});
