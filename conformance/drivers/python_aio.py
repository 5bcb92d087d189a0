"""Drives fencelock's asyncio API: a task for each request. See ../README.md."""

import asyncio
import ctypes
import logging
import os
import sys
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote

import fencelock
import fencelock.aio

Fields = dict[str, str]
CAN_FORK = "fork," if hasattr(os, "fork") else ""

clients: dict[str, fencelock.aio.Client] = {}
leases: dict[str, fencelock.aio.Lease] = {}
sets: dict[str, fencelock.aio.Leases] = {}
# The leases whose scope has begun.
entered: set[str] = set()
watches: dict[str, AsyncIterator[fencelock.Holder | None]] = {}
files: dict[str, fencelock.aio.FencedFile] = {}
pending_series: deque[fencelock.measurements.Series] = deque()
subscriptions: list[object] = []
# A queue for each running job. Putting True fails the job, and False finishes it.
jobs: dict[str, asyncio.Queue[bool]] = {}
tasks: dict[str, asyncio.Task[None]] = {}
input_ended = asyncio.Event()


def now() -> int:
    if sys.platform == "win32":
        return time.perf_counter_ns()
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def write_line(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def ok(**fields: object) -> str:
    return "ok" + "".join(f" {key}={quote(str(value))}" for key, value in fields.items())


def err(error: fencelock.FencelockError) -> str:
    loss = "" if error.reason is None else f" loss={error.reason}"
    lock = "" if error.lock is None else f" lock={quote(error.lock)}"
    holder = getattr(error, "holder", None)
    held = "" if holder is None else f" label={quote(holder.label)} fence={holder.fence or 0}"
    return (
        f"err {error.kind} code={error.code} message={quote(str(error))}{loss}{lock}{held} "
        f"retryable={error.retryable:d} ambiguous={error.ambiguous:d}"
    )


def build_lock(args: Fields) -> fencelock.aio.Lock:
    group: dict[str, Any] = {"group": args["group"]} if "group" in args else {}
    return clients[args["client"]].lock(
        args["name"],
        renew=args.get("renew") != "0",
        max_hold=int(args["max_hold"]) / 1000 if "max_hold" in args else None,
        min_replicas=int(args.get("min_replicas", "0")),
        shared="shared" in args,
        slots=int(args["slots"]) if "slots" in args else None,
        linger=int(args["linger"]) / 1000 if "linger" in args else None,
        confirm_release=args.get("confirm_release") != "0",
        outlast_outage=args.get("outlast_outage") == "1",
        **ttl_and_label(args),
        **group,
    )


def timeout_seconds(args: Fields) -> float | None:
    return int(args["timeout"]) / 1000 if "timeout" in args else None


async def hello(args: Fields) -> str:
    can = f"block,cancel,discard,each_loss,exact_cancel,{CAN_FORK}release_twice"
    return ok(name="python-aio", can=can)


async def read_credentials(path: str) -> tuple[str, str]:
    user, password, *_ = Path(path).read_text().split("\n")
    return user, password


async def connect(args: Fields) -> str:
    timeout = int(args.get("response_timeout", "5000")) / 1000
    options: dict[str, Any] = {"lazy": True} if "lazy" in args else {}
    if "credentials" in args:
        options["credentials"] = lambda: read_credentials(args["credentials"])
    clients[args["client"]] = await fencelock.aio.connect(
        args["url"], prefix=args.get("prefix"), response_timeout=timeout, **options
    )
    return ok()


async def close(args: Fields) -> str:
    await clients[args["client"]].close()
    return ok()


def lease_fields(lease: fencelock.aio.Lease) -> dict[str, int]:
    at = now()
    return {
        "at": at,
        "fence": lease.fence,
        "remaining": int(lease.remaining() * 1e9),
        "replicas": lease.replicas,
        "slot": lease.slot,
    }


def waited(lease: fencelock.aio.Lease) -> int:
    return int(lease.waited * 1e9)


def store_lease(args: Fields, lease: fencelock.aio.Lease) -> str:
    number = args["lease"]
    leases[number] = lease
    response = ok(**lease_fields(lease), waited=waited(lease))

    def on_lost(lease: fencelock.aio.Lease) -> None:
        write_line(f"! lost lease={number} reason={lease.lost_reason()} at={now()}")

    lease.on_lost(on_lost)
    return response


async def acquire(args: Fields) -> str:
    return store_lease(args, await build_lock(args).acquire(timeout=timeout_seconds(args)))


async def try_acquire(args: Fields) -> str:
    lease = await build_lock(args).try_acquire()
    return ok(busy=1) if lease is None else store_lease(args, lease)


async def together(args: Fields) -> str:
    client = clients[args["client"]]
    both = client.lock_all([build_lock(args), client.lock(args["with"])])
    for name, lease in zip(
        ("lease", "other"), await both.acquire(timeout_seconds(args)), strict=True
    ):
        store_lease({"lease": args[name]}, lease)
    return ok(waited=waited(leases[args["lease"]]))


async def set_section(args: Fields) -> str:
    locks = (build_lock(args | {"name": f"{args['name']}{at}"}) for at in range(int(args["n"])))
    held = await clients[args["client"]].lock_all(locks).acquire()
    await held.release()
    return ok()


async def wait_through_losses(job: asyncio.Queue[bool]) -> bool:
    """Waits for a job's end. A loss cancels the wait, which then goes on under the other locks."""
    while True:
        try:
            return await job.get()
        except asyncio.CancelledError:
            if input_ended.is_set():
                raise


async def set_scope(args: Fields) -> str:
    number, failure = args["set"], ValueError("failed")
    locks = [build_lock(args | {"name": name}) for name in args["names"].split(",")]

    def on_lost(lease: fencelock.aio.Lease) -> None:
        write_line(f"! set_lost set={number} lock={quote(lease.name)} reason={lease.lost_reason()}")

    try:
        async with clients[args["client"]].lock_all(locks) as held:
            sets[number] = held
            leases.update({f"{number}.{at}": lease for at, lease in enumerate(held)})
            held.on_lost(on_lost)
            jobs[number] = asyncio.Queue()
            write_line(f"! working lease={number} fence={held[0].fence}")
            if await wait_through_losses(jobs[number]):
                raise failure
    except fencelock.FencelockError as error:
        return f"{err(error)} cause={error.__cause__ is failure:d}"
    except ValueError as error:
        return f"err usage message={quote(str(error))}"
    return ok()


async def check_set(args: Fields) -> str:
    sets[args["set"]].check()
    return ok()


async def release_set(args: Fields) -> str:
    await sets[args["set"]].release()
    return ok()


async def once(args: Fields) -> str:
    number = args["lease"]

    async def job(lease: fencelock.aio.Lease) -> None:
        jobs[number] = asyncio.Queue()
        write_line(f"! working lease={number} fence={lease.fence}")
        if await jobs[number].get():
            raise ValueError("the job has failed")

    client, name, options = clients[args["client"]], args["name"], given_ttl(args)
    if "every" in args:
        ran = await client.every(name, int(args["every"]) / 1000, job, **options)
    else:
        ran = await client.once(name, args["tick"], job, timeout=timeout_seconds(args), **options)
    return ok(ran=int(ran))


async def finish(args: Fields) -> str:
    jobs[args["lease"]].put_nowait("failed" in args)
    return ok()


async def cancel(args: Fields) -> str:
    if task := tasks.get(args["request"]):
        task.cancel()
    return ok()


async def held(args: Fields) -> str:
    lease = leases[args["lease"]]
    fields = lease_fields(lease)
    return ok(**fields, held=int(lease.is_held()))


async def check(args: Fields) -> str:
    leases[args["lease"]].check()
    return ok()


async def renew(args: Fields) -> str:
    await leases[args["lease"]].renew()
    return ok()


async def release(args: Fields) -> str:
    at = now()
    lease = leases[args["lease"]]
    # A released lease can't be entered, so the scope that `leave` ends begins here.
    if args["lease"] not in entered and lease.is_held():
        await lease.__aenter__()
        entered.add(args["lease"])
    await lease.release()
    return ok(at=at)


async def leave(args: Fields) -> str:
    at = now()
    lease = leases[args["lease"]]
    if args["lease"] not in entered:
        await lease.__aenter__()
    entered.discard(args["lease"])
    await lease.__aexit__(None, None, None)
    return ok(at=at)


async def drop(args: Fields) -> str:
    at = now()
    del leases[args["lease"]]
    return ok(at=at)


async def inspect(args: Fields) -> str:
    inspection = await clients[args["client"]].inspect(args["name"])
    if not inspection.holders:
        return ok(holders=0, waiters=inspection.waiters)
    first = inspection.holders[0]
    holder = {"foreign": int(first.foreign), "label": first.label, "slot": first.slot}
    fence = {} if first.fence is None else {"fence": first.fence}
    return ok(holders=len(inspection.holders), waiters=inspection.waiters, **holder, **fence)


async def list_locks(args: Fields) -> str:
    client = clients[args["client"]]
    if "pattern" in args:
        locks = await client.list(args["pattern"], limit=int(args["limit"]))
    else:
        locks = await client.list()
    return ok(locks="".join(f"{of.name},{of.waiters},{of.holders[0].label};" for of in locks))


async def force_release(args: Fields) -> str:
    return ok(was_held=int(await clients[args["client"]].force_release(args["name"])))


async def detach(args: Fields) -> str:
    at = now()
    keep = int(args["keep"]) / 1000 if "keep" in args else None
    lease = leases[args["lease"]]
    # A detached lease can't be entered, so the scope that `leave` ends begins here.
    if args["lease"] not in entered:
        await lease.__aenter__()
        entered.add(args["lease"])
    return ok(at=at, text=await lease.detach(keep))


def given_ttl(args: Fields) -> dict[str, Any]:
    return {"ttl": int(args["ttl"]) / 1000} if "ttl" in args else {}


def ttl_and_label(args: Fields) -> dict[str, Any]:
    return {**given_ttl(args), "label": args.get("label", "")}


async def adopt(args: Fields) -> str:
    return store_lease(
        args, await clients[args["client"]].adopt(args["text"], **ttl_and_label(args))
    )


async def campaign(args: Fields) -> str:
    election = clients[args["client"]].election(
        args["name"], outlast_outage=args.get("outlast_outage") == "1", **ttl_and_label(args)
    )
    return store_lease(args, await election.campaign(timeout_seconds(args)))


async def watch(args: Fields) -> str:
    watches[args["watch"]] = clients[args["client"]].election(args["name"]).watch()
    return ok()


async def changed(args: Fields) -> str:
    leader = await anext(watches[args["watch"]])
    return ok(leads=0) if leader is None else ok(leads=1, label=leader.label, fence=leader.fence)


def lease_or_fence(args: Fields) -> dict[str, Any]:
    if "set" in args:
        return {"lease": sets[args["set"]]}
    return {"lease": leases[args["lease"]]} if "lease" in args else {"fence": int(args["fence"])}


async def fenced(args: Fields) -> str:
    # Imported here, as that is slow.
    import redis.asyncio

    commands = [command.split(",") if command else [] for command in args["commands"].split(";")]
    name = None if "lease" in args or "set" in args else args["name"]
    async with redis.asyncio.Redis.from_url(args["url"], decode_responses=True) as client:
        data = fencelock.aio.fenced(
            client, name=name, mark=args.get("mark"), **lease_or_fence(args)
        )
        replies = await data.run(*commands)
    return ok(replies=",".join("nil" if reply is None else str(reply) for reply in replies))


async def open_file(args: Fields) -> str:
    files[args["file"]] = await fencelock.aio.FencedFile(args["path"], **lease_or_fence(args))
    return ok()


async def read_file(args: Fields) -> str:
    content = await files[args["file"]].read()
    return ok(missing=1) if content is None else ok(content=content.decode())


async def replace_file(args: Fields) -> str:
    await files[args["file"]].replace(args["content"])
    return ok()


async def sections(args: Fields) -> str:
    lock, spans = build_lock(args), []
    for _ in range(int(args["n"])):
        lease = await lock.acquire(timeout=timeout_seconds(args))
        spans.append(f"{lease.fence}:{now()}:{now()}")
        await lease.release()
    return ok(spans=",".join(spans))


async def measure(args: Fields) -> str:
    if not subscriptions:
        subscriptions.append(fencelock.measurements.subscribe(pending_series.extend))
    return ok()


async def measurements(args: Fields) -> str:
    fencelock.measurements.flush()
    texts = []
    while pending_series:
        series = pending_series.popleft()
        key = ",".join([series.name, *(f"{k}={v}" for k, v in series.attributes.items())])
        texts.append(key + ":" + ",".join(f"{value:.9f}" for value in series.values))
    return ok(series=";".join(texts))


async def block(args: Fields) -> str:
    # Sleeps while holding the GIL, as a careless extension would.
    if sys.platform == "win32":
        ctypes.PyDLL("kernel32").Sleep(int(args["ms"]))
    else:
        ctypes.PyDLL(None).usleep(int(args["ms"]) * 1000)
    return ok()


async def fork(args: Fields) -> str:
    read_end, write_end = os.pipe()
    child = os.fork()
    if child == 0:
        os.write(write_end, asyncio.run(execute(in_child, args)).encode())
        os._exit(0)
    os.close(write_end)
    with os.fdopen(read_end) as pipe:
        response = await asyncio.to_thread(pipe.read)
    os.waitpid(child, 0)
    return response


async def in_child(args: Fields) -> str:
    lease, found = leases[args["lease"]], {}
    try:
        lease.check()
    except fencelock.LockLostError as error:
        found["check"] = error.reason
    try:
        await lease.release()
    except fencelock.LockLostError as error:
        found["release"] = error.reason
    async with build_lock(args).acquire(timeout=timeout_seconds(args)) as own:
        return ok(held=int(lease.is_held()), fence=own.fence, **found)


Operation = Callable[[Fields], Awaitable[str]]
OPERATIONS: dict[str, Operation] = {
    "try": try_acquire,
    "list": list_locks,
    **{
        operation.__name__: operation
        for operation in [
            *(hello, connect, close, acquire, cancel, held, check, renew, release, leave, drop),
            *(inspect, force_release, sections, block, fork, together, set_section, once, finish),
            *(set_scope, check_set, release_set),
            *(measure, measurements),
            *(detach, adopt, campaign, watch, changed),
            *(fenced, open_file, read_file, replace_file),
        ]
    },
}


async def execute(operation: Operation, args: Fields) -> str:
    try:
        return await operation(args)
    except asyncio.CancelledError:
        return "err cancelled"
    except fencelock.FencelockError as error:
        return err(error)
    except Exception as error:
        return f"err usage message={quote(repr(error))}"


async def respond(number: str, op: str, args: Fields) -> None:
    operation = OPERATIONS.get(op)
    if operation is None:
        response = f"err usage message={quote(op)}"
    else:
        response = await execute(operation, args)
    write_line(f"{number} {response}")
    tasks.pop(number, None)


async def line_reader() -> Callable[[], Awaitable[bytes]]:
    if sys.platform == "win32":
        # Event loops on Windows can't watch an inherited pipe.
        return lambda: asyncio.to_thread(sys.stdin.buffer.readline)
    lines = asyncio.StreamReader()
    reading = asyncio.StreamReaderProtocol(lines)
    await asyncio.get_running_loop().connect_read_pipe(lambda: reading, sys.stdin)
    return lines.readline


async def main() -> None:
    next_line = await line_reader()
    while line := await next_line():
        number, op, *words = line.decode().split()
        pairs = (word.split("=", 1) for word in words)
        args = {key: unquote(value) for key, value in pairs}
        if op == "exit":
            write_line(f"{number} ok")
            break
        tasks[number] = asyncio.create_task(respond(number, op, args))
    input_ended.set()


logging.basicConfig(level=logging.CRITICAL if "FENCELOCK_DRIVER_QUIET" in os.environ else 1)
# asyncio's debug messages are only noise here.
logging.getLogger("asyncio").setLevel(logging.WARNING)
asyncio.run(main())
