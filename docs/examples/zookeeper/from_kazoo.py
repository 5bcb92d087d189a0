"""Shares a lock with kazoo.

kazoo's `contenders()` shows a fencelock client as its `label` and one more line with fencelock's
own fields. If your program compares identifiers, use `contender.partition("\nfencelock ")[0]`. The
list also has fencelock's readers and slot holders.

- For kazoo's `Election`, use an election with the same name.
"""

import fencelock
from kazoo.client import KazooClient

zk = KazooClient("zk1:2181")
zk.start()
old = zk.Lock("/app/invoice-17", "worker-1")

with (
    fencelock.connect("zookeeper://zk1:2181/app?layout=kazoo") as client,
    client.lock("invoice-17", label="worker-2"),
):
    print("the old lock is free:", old.acquire(blocking=False))  # False
    print(old.contenders())  # ['worker-2\nfencelock ttl_ms=10000 fence_offset=…']
zk.stop()
zk.close()
