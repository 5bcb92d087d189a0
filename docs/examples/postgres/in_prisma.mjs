import { PrismaPg } from "@prisma/adapter-pg";
import { connect } from "fencelock";
import { PrismaClient } from "./generated/index.js";

const url = `${process.env.DATABASE_URL}?schema=public&connection_limit=2`;
const locks = await connect(url);
const prisma = new PrismaClient({ adapter: new PrismaPg({ connectionString: url }) });
await locks.lock("invoice-17").using((lease) =>
    prisma.$transaction(async (tx) => {
        await tx.invoice.update({ where: { id: 17 }, data: { paid: true } });
        // EXAMPLE
    }),
);
await Promise.all([locks.close(), prisma.$disconnect()]);
