import { connect } from "fencelock";
import pg from "pg";

const locks = await connect(process.env.DATABASE_URL);
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
// EXAMPLE
await Promise.all([locks.close(), pool.end()]);
