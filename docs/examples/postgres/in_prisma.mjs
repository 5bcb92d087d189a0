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
    // EXAMPLE
}

await serve(request, (error) =>
    error instanceof Prisma.PrismaClientKnownRequestError ? error.meta.driverAdapterError.cause.originalCode : null,
);
await Promise.all([locks.close(), prisma.$disconnect()]);
