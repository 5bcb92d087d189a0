"""Checks what docs/integrations/node.md says about hang-ups, NestJS and Next.js."""

import json
import shutil
import socket
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import fencelock
import pytest
from pages import ROOT, marked
from programs import HANG_LIMIT, NODE, Program, build, free_port, is_listening, write_files
from test_services import compiled_typescript, pay, start_service

CLAIMED = {name + rest for name in ("nestjs/", "nextjs/") for rest in marked(name)}

NEST_MAIN = """
import { Controller, HttpCode, Module, Post } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { Client } from "fencelock";
import { LocksModule } from "./locks.module.js";

@Controller()
class Invoices {
    constructor(private readonly client: Client) {}

    @Post("invoices/17/pay")
    @HttpCode(200)
    pay() {
        return this.client.lock("invoice-17").using(({ fence }) => ({ fence }));
    }
}

@Module({ imports: [LocksModule], controllers: [Invoices] })
class Shop {}

const app = await NestFactory.create(Shop);
await app.enableShutdownHooks().listen(Number(process.env.PORT), "127.0.0.1");
"""
NEST_COMPILER = {
    "module": "nodenext",
    "types": ["node"],
    "strict": True,
    "skipLibCheck": True,
    "experimentalDecorators": True,
    "emitDecoratorMetadata": True,
}

NEXT_ROUTE = """
import { edition, locks } from "../lib/locks";

const seen = ((globalThis as { seen?: Set<unknown> }).seen ??= new Set());

export async function GET() {
    const client = await locks();
    const clients = seen.add(client).size;
    return await client.lock("invoice-17").using(() => Response.json({ edition, clients }));
}
"""


def install(folder: Path, framework: str) -> None:
    """Copies a framework and fencelock into a project, as Turbopack follows no link out of it."""
    installed = Path(build([ROOT / "scripts/setup/tool.sh", framework]).splitlines()[-1])
    shutil.copytree(installed / "node_modules", folder / "node_modules", symlinks=True)
    package = folder / "node_modules/fencelock"
    shutil.copytree(ROOT / "node/dist", package / "dist")
    for file in (ROOT / "node/package.json", *ROOT.glob("node/*.node")):
        shutil.copy(file, package)
    write_files(folder, {"package.json": '{"type": "module"}'})


def test_express_request_that_hangs_up_leaves_the_queue(redis_url: str, tmp_path: Path) -> None:
    # With this timeout, only the hang-up can end the wait.
    code = marked("express/")["server.mts"].replace("timeout: 500,", "timeout: 600_000,")
    assert "600_000" in code
    port = free_port()
    with (
        fencelock.connect(redis_url) as client,
        compiled_typescript("server.mts", code) as program,
        start_service([NODE, str(program)], tmp_path, redis_url, port) as service,
    ):
        service.wait_for_port(port)
        with client.lock("invoice-17", ttl=300):
            with socket.create_connection(("127.0.0.1", port)) as caller:
                caller.sendall(b"POST /invoices/17/pay HTTP/1.1\r\nHost: shop\r\n\r\n")
                service.wait_for(lambda: client.inspect("invoice-17").waiters, "the request's wait")
            service.wait_for(lambda: not client.inspect("invoice-17").waiters, "its end")
        assert pay(port)[0] == 200
        assert "AbortError" not in service.log.read_text()


@pytest.mark.long
def test_nestjs_finishes_a_request_before_it_closes(redis_url: str, tmp_path: Path) -> None:
    install(tmp_path, "nestjs")
    config = json.dumps({"compilerOptions": NEST_COMPILER})
    write_files(tmp_path, marked("nestjs/") | {"main.ts": NEST_MAIN, "tsconfig.json": config})
    build([ROOT / "node/node_modules/.bin/tsc", "-p", tmp_path])
    port = free_port()
    with (
        fencelock.connect(redis_url) as client,
        ThreadPoolExecutor() as pool,
        start_service([NODE, "main.js"], tmp_path, redis_url, port) as service,
    ):
        service.wait_for_port(port)
        with client.lock("invoice-17", ttl=300):
            payment = pool.submit(pay, port)
            service.wait_for(lambda: client.inspect("invoice-17").waiters, "the request's wait")
            service.process.terminate()
            service.wait_for(lambda: not is_listening(port), "the shutdown")
        assert payment.result()[0] == 200
        service.process.wait(HANG_LIMIT)


@pytest.mark.long
def test_nextjs_keeps_one_client_across_reloads(redis_url: str, tmp_path: Path) -> None:
    install(tmp_path, "nextjs")
    files = marked("nextjs/") | {"app/route.ts": NEXT_ROUTE}

    def edit(edition: int) -> None:
        code = f"{files['lib/locks.ts']}export const edition = {edition};\n"
        write_files(tmp_path, {"lib/locks.ts": code})

    def get() -> dict[str, int]:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=HANG_LIMIT) as response:
            return dict(json.load(response))

    write_files(tmp_path, files)
    edit(1)
    port = free_port()
    command = [NODE, "node_modules/.bin/next", "dev", "-H", "127.0.0.1", "-p", str(port)]
    with Program(command, tmp_path, FENCELOCK_URL=redis_url, NEXT_TELEMETRY_DISABLED="1") as dev:
        dev.wait_for_port(port)
        assert get() == {"edition": 1, "clients": 1}
        edit(2)
        dev.wait_for(lambda: get()["edition"] == 2, "the reload")
        assert get() == {"edition": 2, "clients": 1}
