import assert from "node:assert/strict";
import { after, test } from "node:test";
import { redis, sell } from "./stock.js";

after(() => redis.close());

test("no more is sold than there is", async () => {
    await redis.set("apples", 3);
    const sold = await Promise.all(Array.from({ length: 8 }, () => sell("apples")));
    assert.equal(sold.filter(Boolean).length, 3);
    assert.equal(await redis.get("apples"), "0");
});
