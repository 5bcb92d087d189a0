"""Drives fencelock's synchronous Python API: a thread for each request. See ../README.md."""

import contextlib
import ctypes
import logging
import os
import queue
import signal
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FrameType
from typing import Any, NamedTuple
from urllib.parse import quote, unquote

import fencelock

Fields = dict[str, str]
CAN_FORK = "fork," if hasattr(os, "fork") else ""


class Request(NamedTuple):
    number: str
    op: str
    args: Fields


clients: dict[str, fencelock.Client] = {}
leases: dict[str, fencelock.Lease] = {}
sets: dict[str, fencelock.Leases] = {}
watches: dict[str, Iterator[fencelock.Holder | None]] = {}
files: dict[str, fencelock.FencedFile] = {}
pending_series: deque[fencelock.measurements.Series] = deque()
subscriptions: list[object] = []
# A queue for each running job. Putting True fails the job, and False finishes it.
jobs: dict[str, queue.SimpleQueue[bool]] = {}

# Python interrupts only its main thread, so cancellable requests run there.
main_thread: queue.SimpleQueue[Request | None] = queue.SimpleQueue()
cancelled: set[str] = set()
running: str | None = None


def now() -> int:
    if sys.platform == "win32":
        return time.perf_counter_ns()
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def write_line(line: str) -> None:
    # Unbuffered: a buffer's lock must not be held when the interpreter exits.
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


def build_lock(args: Fields) -> fencelock.Lock:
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


def read_credentials(path: str) -> tuple[str, str]:
    user, password, *_ = Path(path).read_text().split("\n")
    return user, password


def connect(args: Fields) -> str:
    timeout = int(args.get("response_timeout", "5000")) / 1000
    options: dict[str, Any] = {"lazy": True} if "lazy" in args else {}
    if "credentials" in args:
        options["credentials"] = lambda: read_credentials(args["credentials"])
    client = fencelock.connect(
        args["url"], prefix=args.get("prefix"), response_timeout=timeout, **options
    )
    clients[args["client"]] = client
    return ok()


def close(args: Fields) -> str:
    clients[args["client"]].close()
    return ok()


def lease_fields(lease: fencelock.Lease) -> dict[str, int]:
    at = now()
    return {
        "at": at,
        "fence": lease.fence,
        "remaining": int(lease.remaining() * 1e9),
        "replicas": lease.replicas,
        "slot": lease.slot,
    }


def waited(lease: fencelock.Lease) -> int:
    return int(lease.waited * 1e9)


def store_lease(args: Fields, lease: fencelock.Lease) -> str:
    number = args["lease"]
    leases[number] = lease
    response = ok(**lease_fields(lease), waited=waited(lease))

    def on_lost(lease: fencelock.Lease) -> None:
        write_line(f"! lost lease={number} reason={lease.lost_reason()} at={now()}")

    lease.on_lost(on_lost)
    return response


def acquire(args: Fields) -> str:
    return store_lease(args, build_lock(args).acquire(timeout=timeout_seconds(args)))


def try_acquire(args: Fields) -> str:
    lease = build_lock(args).try_acquire()
    return ok(busy=1) if lease is None else store_lease(args, lease)


def together(args: Fields) -> str:
    client = clients[args["client"]]
    both = client.lock_all([build_lock(args), client.lock(args["with"])])
    for name, lease in zip(("lease", "other"), both.acquire(timeout_seconds(args)), strict=True):
        store_lease({"lease": args[name]}, lease)
    return ok(waited=waited(leases[args["lease"]]))


def set_section(args: Fields) -> str:
    locks = (build_lock(args | {"name": f"{args['name']}{at}"}) for at in range(int(args["n"])))
    with clients[args["client"]].lock_all(locks):
        return ok()


def set_scope(args: Fields) -> str:
    number, failure = args["set"], ValueError("failed")
    locks = [build_lock(args | {"name": name}) for name in args["names"].split(",")]

    def on_lost(lease: fencelock.Lease) -> None:
        write_line(f"! set_lost set={number} lock={quote(lease.name)} reason={lease.lost_reason()}")

    try:
        with clients[args["client"]].lock_all(locks) as held:
            sets[number] = held
            leases.update({f"{number}.{at}": lease for at, lease in enumerate(held)})
            held.on_lost(on_lost)
            jobs[number] = queue.SimpleQueue()
            write_line(f"! working lease={number} fence={held[0].fence}")
            if jobs[number].get():
                raise failure
    except fencelock.FencelockError as error:
        return f"{err(error)} cause={error.__cause__ is failure:d}"
    except ValueError as error:
        return f"err usage message={quote(str(error))}"
    return ok()


def check_set(args: Fields) -> str:
    sets[args["set"]].check()
    return ok()


def release_set(args: Fields) -> str:
    sets[args["set"]].release()
    return ok()


def once(args: Fields) -> str:
    number = args["lease"]

    def job(lease: fencelock.Lease) -> None:
        jobs[number] = queue.SimpleQueue()
        write_line(f"! working lease={number} fence={lease.fence}")
        if jobs[number].get():
            raise ValueError("the job has failed")

    client, name, options = clients[args["client"]], args["name"], given_ttl(args)
    if "every" in args:
        ran = client.every(name, int(args["every"]) / 1000, job, **options)
    else:
        ran = client.once(name, args["tick"], job, timeout=timeout_seconds(args), **options)
    return ok(ran=int(ran))


def finish(args: Fields) -> str:
    jobs[args["lease"]].put("failed" in args)
    return ok()


def cancel(args: Fields) -> str:
    cancelled.add(args["request"])
    if sys.platform == "win32":
        signal.raise_signal(signal.SIGINT)
    else:
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
    return ok()


def held(args: Fields) -> str:
    lease = leases[args["lease"]]
    fields = lease_fields(lease)
    return ok(**fields, held=int(lease.is_held()))


def check(args: Fields) -> str:
    leases[args["lease"]].check()
    return ok()


def renew(args: Fields) -> str:
    leases[args["lease"]].renew()
    return ok()


def release(args: Fields) -> str:
    at = now()
    leases[args["lease"]].release()
    return ok(at=at)


def leave(args: Fields) -> str:
    at = now()
    leases[args["lease"]].__exit__(None, None, None)
    return ok(at=at)


def drop(args: Fields) -> str:
    at = now()
    del leases[args["lease"]]
    return ok(at=at)


def inspect(args: Fields) -> str:
    inspection = clients[args["client"]].inspect(args["name"])
    if not inspection.holders:
        return ok(holders=0, waiters=inspection.waiters)
    first = inspection.holders[0]
    holder = {
        "foreign": int(first.foreign),
        "label": first.label,
        "slot": first.slot,
    }
    fence = {} if first.fence is None else {"fence": first.fence}
    return ok(holders=len(inspection.holders), waiters=inspection.waiters, **holder, **fence)


def list_locks(args: Fields) -> str:
    client = clients[args["client"]]
    if "pattern" in args:
        locks = client.list(args["pattern"], limit=int(args["limit"]))
    else:
        locks = client.list()
    return ok(locks="".join(f"{of.name},{of.waiters},{of.holders[0].label};" for of in locks))


def force_release(args: Fields) -> str:
    return ok(was_held=int(clients[args["client"]].force_release(args["name"])))


def detach(args: Fields) -> str:
    at = now()
    keep = int(args["keep"]) / 1000 if "keep" in args else None
    return ok(at=at, text=leases[args["lease"]].detach(keep))


def given_ttl(args: Fields) -> dict[str, Any]:
    return {"ttl": int(args["ttl"]) / 1000} if "ttl" in args else {}


def ttl_and_label(args: Fields) -> dict[str, Any]:
    return {**given_ttl(args), "label": args.get("label", "")}


def adopt(args: Fields) -> str:
    return store_lease(args, clients[args["client"]].adopt(args["text"], **ttl_and_label(args)))


def campaign(args: Fields) -> str:
    election = clients[args["client"]].election(
        args["name"], outlast_outage=args.get("outlast_outage") == "1", **ttl_and_label(args)
    )
    return store_lease(args, election.campaign(timeout_seconds(args)))


def watch(args: Fields) -> str:
    watches[args["watch"]] = clients[args["client"]].election(args["name"]).watch()
    return ok()


def changed(args: Fields) -> str:
    leader = next(watches[args["watch"]])
    return ok(leads=0) if leader is None else ok(leads=1, label=leader.label, fence=leader.fence)


def lease_or_fence(args: Fields) -> dict[str, Any]:
    if "set" in args:
        return {"lease": sets[args["set"]]}
    return {"lease": leases[args["lease"]]} if "lease" in args else {"fence": int(args["fence"])}


def fenced(args: Fields) -> str:
    # Imported here, as that is slow, and the last release runs without redis-py.
    import redis

    commands = [command.split(",") if command else [] for command in args["commands"].split(";")]
    name = None if "lease" in args or "set" in args else args["name"]
    with redis.Redis.from_url(args["url"], decode_responses=True) as client:
        data = fencelock.fenced(client, name=name, mark=args.get("mark"), **lease_or_fence(args))
        replies = data.run(*commands)
    return ok(replies=",".join("nil" if reply is None else str(reply) for reply in replies))


def open_file(args: Fields) -> str:
    files[args["file"]] = fencelock.FencedFile(args["path"], **lease_or_fence(args))
    return ok()


def read_file(args: Fields) -> str:
    content = files[args["file"]].read()
    return ok(missing=1) if content is None else ok(content=content.decode())


def replace_file(args: Fields) -> str:
    files[args["file"]].replace(args["content"])
    return ok()


def sections(args: Fields) -> str:
    lock, spans = build_lock(args), []
    for _ in range(int(args["n"])):
        lease = lock.acquire(timeout=timeout_seconds(args))
        spans.append(f"{lease.fence}:{now()}:{now()}")
        lease.release()
    return ok(spans=",".join(spans))


def measure(args: Fields) -> str:
    if not subscriptions:
        subscriptions.append(fencelock.measurements.subscribe(pending_series.extend))
    return ok()


def measurements(args: Fields) -> str:
    fencelock.measurements.flush()
    texts = []
    while pending_series:
        series = pending_series.popleft()
        key = ",".join([series.name, *(f"{k}={v}" for k, v in series.attributes.items())])
        texts.append(key + ":" + ",".join(f"{value:.9f}" for value in series.values))
    return ok(series=";".join(texts))


def block(args: Fields) -> str:
    # Sleeps while holding the GIL, as a careless extension would.
    if sys.platform == "win32":
        ctypes.PyDLL("kernel32").Sleep(int(args["ms"]))
    else:
        ctypes.PyDLL(None).usleep(int(args["ms"]) * 1000)
    return ok()


def read_files(args: Fields) -> str:
    """Reads every file below a directory, as a backup in this process would."""
    for path in Path(args["dir"]).rglob("*"):
        # Folders and sockets can't be read, and other processes delete files.
        with contextlib.suppress(OSError):
            path.read_bytes()
    return ok()


def fork(args: Fields) -> str:
    read_end, write_end = os.pipe()
    child = os.fork()
    if child == 0:
        os.write(write_end, execute(Request("0", "in_child", args)).encode())
        os._exit(0)
    os.close(write_end)
    with os.fdopen(read_end) as pipe:
        response = pipe.read()
    os.waitpid(child, 0)
    return response


def in_child(args: Fields) -> str:
    lease, found = leases[args["lease"]], {}
    for what, call in {"check": lease.check, "release": lease.release}.items():
        try:
            call()
        except fencelock.LockLostError as error:
            found[what] = error.reason
    with build_lock(args).acquire(timeout=timeout_seconds(args)) as own:
        return ok(held=int(lease.is_held()), fence=own.fence, **found)


OPERATIONS: dict[str, Callable[[Fields], str]] = {
    "hello": lambda _: ok(
        name=sys.argv[1] if len(sys.argv) > 1 else "python-sync",
        can=f"apart,block,cancel,discard,each_loss,{CAN_FORK}read_files,release_twice",
    ),
    "try": try_acquire,
    "list": list_locks,
    **{
        operation.__name__: operation
        for operation in [
            *(connect, close, acquire, cancel, held, check, renew, release, leave, drop),
            *(inspect, force_release, sections, block, read_files, fork, in_child),
            *(together, set_section, once, finish),
            *(set_scope, check_set, release_set),
            *(measure, measurements),
            *(detach, adopt, campaign, watch, changed),
            *(fenced, open_file, read_file, replace_file),
        ]
    },
}


def execute(request: Request) -> str:
    try:
        return OPERATIONS[request.op](request.args)
    except fencelock.FencelockError as error:
        return err(error)
    except Exception as error:
        return f"err usage message={quote(repr(error))}"


def respond(request: Request) -> None:
    write_line(f"{request.number} {execute(request)}")


def interrupt(number: int, frame: FrameType | None) -> None:
    if running in cancelled:
        raise KeyboardInterrupt


def respond_on_main_thread(request: Request) -> None:
    """Handles a cancellable request on the main thread."""
    global running
    try:
        running = request.number
        if running in cancelled:
            raise KeyboardInterrupt
        response = execute(request)
        running = None
    except KeyboardInterrupt:
        running = None
        response = "err cancelled"
        # The interrupt may have come after the grant. Release the lease, as a `with` block would.
        if lease := leases.pop(request.args.get("lease", ""), None):
            lease.release()
    write_line(f"{request.number} {response}")


def read() -> None:
    for line in sys.stdin:
        number, op, *words = line.split()
        pairs = (word.split("=", 1) for word in words)
        request = Request(number, op, {key: unquote(value) for key, value in pairs})
        if op == "exit":
            write_line(f"{number} ok")
            break
        if "cancellable" in request.args:
            main_thread.put(request)
        else:
            threading.Thread(target=respond, args=(request,), daemon=True).start()
    main_thread.put(None)


logging.basicConfig(level=logging.CRITICAL if "FENCELOCK_DRIVER_QUIET" in os.environ else 1)
signal.signal(signal.SIGINT, interrupt)
threading.Thread(target=read, daemon=True).start()
while (request := main_thread.get()) is not None:
    respond_on_main_thread(request)
