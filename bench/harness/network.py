"""A private network of namespaces, in which a host can vanish without closing its connections."""

import itertools
import os
import subprocess
from pathlib import Path

BRIDGE = "br0"
_SUBNET = "10.77.0"
# The bridge has the subnet's first address.
_NUMBERS = itertools.count(2)


def find_obstacle() -> str | None:
    """Returns why this process can't have a private network, or None if it can."""
    as_root = ["--map-root-user"] if os.geteuid() else []
    links = "ip link add type bridge && ip link add type veth && nsenter --version"
    command = ["unshare", *as_root, "--net", "sh", "-c", links]
    try:
        subprocess.run(command, check=True, capture_output=True, text=True)
    except subprocess.CalledProcessError as error:
        return str(error.stderr).strip()
    except OSError as error:
        return str(error)
    return None


def enter() -> None:
    """Moves this process, and those that it starts later, to a new network with a bridge."""
    if user := os.geteuid():
        group = os.getegid()
        os.unshare(os.CLONE_NEWUSER)
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"0 {user} 1")
        Path("/proc/self/gid_map").write_text(f"0 {group} 1")
    os.unshare(os.CLONE_NEWNET)
    _configure(
        "link set lo up",
        f"link add {BRIDGE} address 02:00:00:00:00:01 up type bridge",
        f"address add {_SUBNET}.1/24 dev {BRIDGE}",
        # A bridge without a port that is up would refuse packets, instead of losing them.
        "link add idle0 type veth peer idle1",
        f"link set idle0 master {BRIDGE} up",
        "link set idle1 up",
    )


class Address:
    """An address on the bridge, which one host after another can have."""

    def __init__(self) -> None:
        number = next(_NUMBERS)
        self.ip = f"{_SUBNET}.{number}"
        self.mac = f"02:00:00:00:00:{number:02x}"
        # Without a fixed neighbour, ARP would report that the host is gone. A router hides that.
        _configure(f"neighbour add {self.ip} lladdr {self.mac} dev {BRIDGE} nud permanent")


class Cable:
    """Gives a process's own network namespace an address, which is unreachable until `plug`."""

    def __init__(self, pid: int, address: Address) -> None:
        self._link = f"host{pid}"
        _configure(
            f"link add {self._link} up type veth peer eth0 address {address.mac} netns {pid}"
        )
        _configure(f"address add {address.ip}/24 dev eth0", "link set eth0 up", inside=pid)

    def plug(self) -> None:
        _configure(f"link set {self._link} master {BRIDGE}")

    def unplug(self) -> None:
        _configure(f"link set {self._link} nomaster")


def _configure(*commands: str, inside: int | None = None) -> None:
    """Runs commands of `ip`, in this process's network or in that of the process `inside`."""
    prefix = [] if inside is None else ["nsenter", "--target", str(inside), "--net"]
    subprocess.run([*prefix, "ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)
