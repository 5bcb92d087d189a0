"""Stands in for the registries that have no server to install. Each knows only what a release asks.

The real clients talk to them. Their responses follow the registries' documentation.
"""

from __future__ import annotations

import hashlib
import io
import json
import re
import tarfile
from dataclasses import dataclass, field
from typing import Protocol


@dataclass(frozen=True)
class Request:
    method: str
    url: str
    headers: dict[str, str]
    body: bytes


Response = tuple[int, bytes]
"""The status and the body."""

_NOT_FOUND: Response = (404, b'{"message": "Not Found"}')


class Registry(Protocol):
    def respond(self, request: Request) -> Response:
        """Carries out a request."""


def _json(value: object, status: int = 200) -> Response:
    return status, json.dumps(value).encode()


@dataclass
class RubyGems:
    gems: set[bytes] = field(default_factory=set)

    def respond(self, request: Request) -> Response:
        if (request.method, request.url) != ("POST", "/api/v1/gems"):
            return _NOT_FOUND
        with tarfile.open(fileobj=io.BytesIO(request.body)) as gem:
            if "metadata.gz" not in gem.getnames():
                return 422, b"This is no gem."
        if request.body in self.gems:
            return 409, b"Repushing of gem versions is not allowed."
        self.gems.add(request.body)
        return 200, b"Successfully registered gem"


@dataclass
class Crates:
    index: dict[str, object] = field(default_factory=dict)

    def respond(self, request: Request) -> Response:
        if request.url == "/config.json":
            url = f"http://{request.headers['host']}"
            return _json({"dl": url, "api": url})
        if (request.method, request.url) == ("PUT", "/api/v1/crates/new"):
            # The body has the metadata and the crate, each after its length.
            end = 4 + int.from_bytes(request.body[:4], "little")
            crate = json.loads(request.body[4:end])
            checksum = hashlib.sha256(request.body[end + 4 :]).hexdigest()
            entry = {"name": crate["name"], "vers": crate["vers"], "cksum": checksum}
            self.index[crate["name"]] = entry | {"deps": [], "features": {}}
            return _json({})
        known = self.index.get(request.url.rpartition("/")[2])
        return _json(known) if known else _NOT_FOUND


@dataclass
class MavenCentral:
    def respond(self, request: Request) -> Response:
        if request.method != "POST" or not request.url.startswith("/api/v1/publisher/upload?"):
            return _NOT_FOUND
        if not re.fullmatch(r"Bearer \S+", request.headers.get("authorization", "")):
            return 401, b"no token"
        has_bundle = b'name="bundle"' in request.body and b".pom.asc" in request.body
        return (201, b"the deployment's id") if has_bundle else (400, b"no bundle")


@dataclass
class GitHub:
    is_published: bool = False

    def respond(self, request: Request) -> Response:
        path = re.sub(r"^http://[^/]+(/repos/[^/]+/[^/]+)?|\?.*", "", request.url)
        url = "http://api.github.localhost/repos/owner/name/releases/1"
        release = {"id": 1, "url": url, "upload_url": f"{url}/assets", "html_url": url}
        match request.method, path:
            case "POST", "/graphql":
                # The tag exists, and there is no draft.
                found = {"ref": {"id": "tag"}} if b"ref(" in request.body else {"release": None}
                return _json({"data": {"repository": found}})
            case "GET" | "HEAD", _ if path.startswith("/releases/tags/") and self.is_published:
                return _json(release | {"draft": False})
            case "POST", "/releases" if self.is_published:
                return _json({"message": "Release.tag_name already exists"}, 422)
            case "POST", "/releases":
                return _json(release | {"draft": True}, 201)
            case "POST", "/releases/1/assets":
                return _json({}, 201)
            case "PATCH", "/releases/1":
                self.is_published = True
                return _json(release | {"draft": False})
        return _NOT_FOUND
