"""Sends JSON requests to one node over pooled connections. Redirects are not followed, to protect the token."""

from __future__ import annotations

import json
import os
import re
import ssl
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any
from urllib.parse import urlsplit

from ._errors import CarillonError, TransientError


def to_json(value: object) -> str:
    """Raises TypeError or ValueError for a value that JSON cannot represent, including NaN."""
    text = json.dumps(value, allow_nan=False, separators=(",", ":"))
    # json.dumps() silently turns other keys into strings.
    pending = [value]
    while pending:
        part = pending.pop()
        if isinstance(part, dict):
            for key in part:
                if not isinstance(key, str):
                    raise TypeError(f"The key {key!r} is not a string. Convert it with str().")
            pending.extend(part.values())
        elif isinstance(part, (list, tuple)):
            pending.extend(part)
    return text


class Transport:
    def __init__(self, url: str | None, token: str | None, timeout: float, tls: ssl.SSLContext | None) -> None:
        self._url = urlsplit((os.environ.get("CARILLON_URL", "") if url is None else url).strip().rstrip("/"))
        if self._url.scheme not in ("http", "https") or not re.fullmatch(
            r"([\w.-]+|\[[\w:.%]+\])(:\d{1,5})?", self._url.netloc
        ):
            message = "The URL is missing or malformed. Set url or CARILLON_URL to a URL like http://127.0.0.1:7410."
            raise CarillonError("INVALID", message, "url")
        self._token = (os.environ.get("CARILLON_TOKEN", "") if token is None else token).strip()
        if not re.fullmatch(r"[!-~]+", self._token):
            message = "The token is missing or malformed. Set token or CARILLON_TOKEN to an access key."
            raise CarillonError("INVALID", message, "token")
        self._timeout = timeout
        self._tls = tls
        # Keyed by process id, because a forked process must not use its parent's sockets.
        self._idle: dict[int, list[HTTPConnection]] = {}

    def request(
        self, method: str, path: str, body: object = None, *, wait: float = 0, request_id: str | None = None
    ) -> dict[str, Any]:
        """Sends one request. `wait` extends the timeout for a long poll."""
        headers = {"authorization": f"Bearer {self._token}"}
        data = None if body is None else to_json(body).encode()
        if data is not None:
            headers["content-type"] = "application/json"
        if request_id is not None:
            headers["idempotency-key"] = request_id
        idle = self._idle.setdefault(os.getpid(), [])
        while True:
            try:
                connection = idle.pop()
            except IndexError:
                connection = self._new_connection()
            is_reused = connection.sock is not None
            try:
                if not is_reused:
                    connection.connect()
                connection.sock.settimeout(self._timeout + wait)
                try:
                    connection.request(method, self._url.path + path, data, headers)
                except ConnectionError:
                    pass  # A server can reject a large body before reading it. The response is still readable.
                response = connection.getresponse()
                content = response.read()
            except (OSError, HTTPException) as error:
                connection.close()
                if is_reused and isinstance(error, (ConnectionError, ssl.SSLEOFError)):
                    continue  # The server closed the idle connection.
                kind = CarillonError if isinstance(error, ssl.SSLCertVerificationError) else TransientError
                raise kind("UNREACHABLE", f"Cannot reach {self._url.geturl()}: {error}") from error
            if response.status < 300:
                idle.append(connection)
            else:
                connection.close()
            return self._parse(response.status, content)

    def close(self) -> None:
        for connection in self._idle.pop(os.getpid(), []):
            connection.close()

    def _new_connection(self) -> HTTPConnection:
        if self._url.scheme == "https":
            return HTTPSConnection(self._url.netloc, timeout=self._timeout, context=self._tls)
        return HTTPConnection(self._url.netloc, timeout=self._timeout)

    def _parse(self, status: int, content: bytes) -> dict[str, Any]:
        try:
            body = json.loads(content)
        except ValueError:
            body = None
        if status in (200, 202) and isinstance(body, dict):
            return body
        error = body.get("error") if isinstance(body, dict) else None
        if isinstance(error, dict) and isinstance(error.get("code"), str) and "message" in error:
            kind = TransientError if status in (500, 503, 507) or error["code"] == "TOO_MANY" else CarillonError
            raise kind(error["code"], error["message"], error.get("field"))
        # The response comes from a proxy or from the application that mounts the API.
        prefix = f"{self._url.geturl()} responded with HTTP {status}."
        if status == 413:
            raise CarillonError("INVALID", f"{prefix} Send less data, or raise that server's body size limit.")
        if status in (408, 429) or status >= 500:
            raise TransientError("UNREACHABLE", f"{prefix} Check that the node is running.")
        raise CarillonError("UNREACHABLE", f"{prefix} This is not Carillon's API. Check the URL and its path.")
