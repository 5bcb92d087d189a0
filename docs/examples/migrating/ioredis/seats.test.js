import assert from "node:assert/strict";
import { after, test } from "node:test";
import { book, redis } from "./seats.js";

after(() => redis.quit());

test("one of many guests gets the seat", async () => {
    const guests = ["Ada", "Bo", "Cy", "Di", "Ed"];
    const booked = await Promise.all(guests.map((guest) => book("A1", guest)));
    assert.deepEqual(
        [await redis.get("A1")],
        guests.filter((_, at) => booked[at]),
    );
    assert.equal(await redis.exists("lock:A1"), 0);
});
