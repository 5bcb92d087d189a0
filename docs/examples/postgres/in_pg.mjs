import { connect } from "fencelock";
import pg from "pg";
import { serve } from "./serving.mjs";

const locks = await connect(process.env.DATABASE_URL);
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, maxUses: 1 });

async function request() {
    const lease = await locks.lock("invoice-17").acquire();
    let db;
    try {
        db = await pool.connect(); // pool.query() may use another connection each time
        await db.query("BEGIN");
        await db.query("UPDATE invoice SET total = total + 5 WHERE id = 17");
        await db.query("SELECT fencelock.check($1, $2)", [lease.name, lease.fence]);
        await db.query("COMMIT");
    } catch (error) {
        await db?.query("ROLLBACK");
        throw error;
    } finally {
        db?.release();
        await lease.release().catch(() => {});
    }
}

await serve(request, (error) => (error instanceof pg.DatabaseError ? error.code : null));
await Promise.all([locks.close(), pool.end()]);
