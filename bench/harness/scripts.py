"""Assembles the Lua scripts as the core does, with their shared parts inserted."""

from harness.contenders import ROOT

LUA = ROOT / "core/src/protocol/redis/lua"
WATERMARK = "watermark:fl:w"


def source(name: str) -> bytes:
    text = (LUA / f"{name}.lua").read_text()
    for part in ("retention", "trim", "quick", "common"):
        text = text.replace(f"--@{part}", (LUA / f"{part}.lua").read_text(), 1)
    return text.encode()
