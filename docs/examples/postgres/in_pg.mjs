import { connect } from "fencelock";
import pg from "pg";
import { serve } from "./serving.mjs";

const locks = await connect(process.env.DATABASE_URL);
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, maxUses: 1 });

async function request() {
    // EXAMPLE
}

await serve(request, (error) => (error instanceof pg.DatabaseError ? error.code : null));
await Promise.all([locks.close(), pool.end()]);
