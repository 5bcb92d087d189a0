import { PrismaPg } from "@prisma/adapter-pg";
import { connect } from "fencelock";
import { Prisma, PrismaClient } from "./generated/index.js";
import { serve } from "./serving.mjs";

const url = `${process.env.DATABASE_URL}?schema=public&connection_limit=2`;
const locks = await connect(url);
const prisma = new PrismaClient({
    adapter: new PrismaPg({ connectionString: url, maxUses: 1 }),
    // The test holds transactions up, and a busy machine must not end them.
    transactionOptions: { maxWait: 60_000, timeout: 60_000 },
});

async function request() {
    const invoice = await prisma.invoice.findUniqueOrThrow({ where: { id: 17 } });
    const lease = await locks.lock("invoice-17").acquire();
    try {
        await prisma.$transaction(async (tx) => {
            const invoice = await tx.invoice.findUniqueOrThrow({ where: { id: 17 } });
            await tx.invoice.update({ where: { id: 17 }, data: { total: invoice.total + 5 } });
            await tx.$queryRaw`SELECT fencelock.check(${lease.name}, ${lease.fence}::bigint)`;
        });
    } finally {
        await lease.release().catch(() => {});
    }
}

await serve(request, (error) =>
    error instanceof Prisma.PrismaClientKnownRequestError ? error.meta.driverAdapterError.cause.originalCode : null,
);
await Promise.all([locks.close(), prisma.$disconnect()]);
