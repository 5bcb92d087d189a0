import postgres from "@prisma/orm-postgres/runtime";
import { contractFromJson } from "@prisma/orm-postgres/static";
import { connect } from "fencelock";
import { Pool } from "pg";
import schema from "./schema.json" with { type: "json" };
import { serve } from "./serving.mjs";

const locks = await connect(process.env.DATABASE_URL);
const pool = new Pool({ connectionString: process.env.DATABASE_URL, maxUses: 1 });
const db = postgres({ contract: contractFromJson(schema), pg: pool });

async function request() {
    const invoice = await db.orm.public.Invoice.firstOrThrow({ id: 17 });
    const lease = await locks.lock("invoice-17").acquire();
    try {
        await db.transaction(async (tx) => {
            const invoice = await tx.orm.public.Invoice.firstOrThrow({ id: 17 });
            await tx.orm.public.Invoice.where({ id: 17 }).updateFirst({ total: invoice.total + 5 });
            const check = tx.raw.sql`SELECT fencelock.check(${lease.name}, ${BigInt(lease.fence)})`;
            await tx.execute(check.affectedCount().build());
        });
    } finally {
        await lease.release().catch(() => {});
    }
}

await serve(request, (error) => error.sqlState);
await Promise.all([locks.close(), pool.end()]);
