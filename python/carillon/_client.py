"""Schedules, updates and cancels tasks, and waits for their results."""

from __future__ import annotations

import math
import random
import re
import ssl
import time
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta
from typing import Any
from urllib.parse import quote

from ._errors import CarillonError, TransientError
from ._transport import Transport

LONG_POLL_SECONDS = 30
# A retry must arrive within the minute for which nodes remember an Idempotency-Key.
RETRY_SECONDS_MAX = 45
TIME_OPTIONS = frozenset(
    "after at every anchor start end jitter startWithin timeout keyTtl debounce debounce.wait debounce.max "
    "throttle keep keep.age retry.base retry.maxDelay misfire.after".split()
)
ERROR_CODE_BY_RUN_STATE = {
    "failed": "RUN_FAILED",
    "cancelled": "RUN_CANCELLED",
    "missed": "RUN_MISSED",
    "skipped": "RUN_MISSED",
    "unknown": "RUN_LOST",
}

_OMITTED: Any = object()
_RECURRING_OPTIONS = ("cron", "every", "rrule")
_TIMING_OPTIONS = (*_RECURRING_OPTIONS, "after", "at", "when", "debounce", "throttle")


class Client:
    """A thread-safe client for one node. `url` and `token` default to CARILLON_URL and CARILLON_TOKEN.

    A request times out after `timeout` seconds. Transient failures are retried for `retry_for` seconds,
    and a retried call takes effect only once.
    """

    def __init__(
        self,
        url: str | None = None,
        token: str | None = None,
        *,
        timeout: float = 15,
        retry_for: float = 30,
        ssl_context: ssl.SSLContext | None = None,
    ) -> None:
        if not 0 <= retry_for <= RETRY_SECONDS_MAX:
            message = f"retry_for is {retry_for}. Expected 0 to {RETRY_SECONDS_MAX} seconds."
            raise CarillonError("INVALID", message, "retry_for")
        self._transport = Transport(url, token, timeout, ssl_context)
        self._retry_for = retry_for

    def schedule(
        self,
        name: str,
        payload: object = None,
        *,
        id: str | None = None,
        after: str | timedelta | None = None,
        at: str | datetime | None = None,
        every: str | timedelta | None = _OMITTED,
        cron: str | None = _OMITTED,
        meta: Mapping[str, str] | None = None,
        **options: object,
    ) -> Task:
        """Schedules a task for the handler `name`. Accepts every option of `node.schedule()` in snake_case."""
        recurrence = {key: value for key, value in (("every", every), ("cron", cron)) if value is not _OMITTED}
        given = dict(options, name=name, id=id, after=after, at=at, **recurrence)
        _check_schedule_is_set(given)
        body = _encode_options(given)
        if payload is not None:
            body["payload"] = payload
        if meta:
            body["meta"] = dict(meta)
        task = self._call("POST", "/v1/tasks", body)
        return Task(task["id"], task["name"], task["status"], self)

    def task(self, id: str) -> dict[str, Any] | None:
        """Returns the task as the HTTP API describes it, or None if it has finished or does not exist."""
        try:
            return self._call("GET", f"/v1/tasks/{quote(id, safe='')}")
        except CarillonError as error:
            if error.code == "NOT_FOUND":
                return None
            raise

    def update(self, id: str, *, if_unchanged: str | None = None, **changes: object) -> str:
        """Changes the named options of a task, and returns its new version. None restores an option's default.

        Raises CONFLICT if the task's "version" is no longer `if_unchanged`.
        """
        verbatim: dict[str, object] = {key: changes.pop(key) for key in ("payload", "meta") if key in changes}
        if isinstance(meta := verbatim.get("meta"), Mapping):
            verbatim["meta"] = dict(meta)
        query = "" if if_unchanged is None else f"?ifUnchanged={quote(if_unchanged, safe='')}"
        body = {**_encode_options(changes, keeps_none=True), **verbatim}
        return str(self._call("PATCH", f"/v1/tasks/{quote(id, safe='')}{query}", body)["version"])

    def cancel(self, id: str) -> bool:
        """Cancels a task or a single run. Returns False if it has already ended. Raises NOT_FOUND if unknown."""
        return bool(self._call("DELETE", f"/v1/tasks/{quote(id, safe='')}")["cancelled"])

    def result(self, id: str, timeout: float | None = None) -> Any:
        """Waits for a task or run, and returns its result.

        Raises CarillonError if the run ends without completing, and TimeoutError after `timeout` seconds.
        """
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        while (run := self._call("GET", f"/v1/tasks/{quote(id, safe='')}/result", deadline=deadline)["run"]) is None:
            if time.monotonic() >= deadline:
                raise TimeoutError(f'"{id}" did not finish within {timeout} s. The task was not cancelled.')
        if "resultError" in run:
            raise CarillonError("NO_RESULT", f"Cannot read the result of run {run['id']}. {run['resultError']}")
        if run["state"] == "completed":
            return run.get("result")
        error = run.get("error")
        cause = f" {error['name']}: {error['message']}" if error else ""
        code = ERROR_CODE_BY_RUN_STATE.get(run["state"], "NO_RESULT")
        raise CarillonError(code, f"Run {run['id']} of \"{run['name']}\" ended as {run['state']}.{cause}")

    def close(self) -> None:
        """Closes idle connections. A later call reconnects."""
        self._transport.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _call(self, method: str, path: str, body: object = None, deadline: float | None = None) -> dict[str, Any]:
        """Sends a request with retries. With a `deadline`, the request is a long poll."""
        request_id = str(uuid.uuid4())
        retry_until = time.monotonic() + self._retry_for if deadline is None else deadline
        backoff = 0.1
        while True:
            try:
                if deadline is None:
                    return self._transport.request(method, path, body, request_id=request_id)
                wait = min(LONG_POLL_SECONDS, max(0, deadline - time.monotonic()))
                return self._transport.request(method, f"{path}?wait={math.ceil(wait * 1000)}ms", wait=wait)
            except TransientError:
                # The retry period of a long poll starts at its first failure.
                retry_until = min(retry_until, time.monotonic() + self._retry_for)
                if time.monotonic() + backoff >= retry_until:
                    raise
            time.sleep(random.uniform(backoff / 2, backoff))
            backoff = min(2 * backoff, 2)


@dataclass(frozen=True)
class Task:
    """A scheduled task. `status` is "created" if the task did not exist before."""

    id: str
    name: str
    status: str
    _client: Client = field(repr=False, compare=False)

    def result(self, timeout: float | None = None) -> Any:
        """Waits for the task's result. See `Client.result`."""
        return self._client.result(self.id, timeout)

    def cancel(self) -> bool:
        """Cancels the task. Returns False if it has already ended."""
        return self._client.cancel(self.id)


def _check_schedule_is_set(options: Mapping[str, object]) -> None:
    """Rejects a task with an ID whose only schedule is None, because it would replace a recurring task."""
    unset = next((key for key in _RECURRING_OPTIONS if key in options), None)
    if options["id"] is None or unset is None or any(options.get(key) is not None for key in _TIMING_OPTIONS):
        return
    message = f"{unset} is None. Expected a schedule. To run the task once and immediately, omit the option."
    raise CarillonError("INVALID", message, unset)


def _encode_options(options: Mapping[str, object], parent: str = "", keeps_none: bool = False) -> dict[str, object]:
    encoded: dict[str, object] = {}
    for key, value in options.items():
        name = re.sub(r"_(.?)", lambda match: match[1].upper(), key)
        if isinstance(value, (int, float)) and value != 0 and parent + name in TIME_OPTIONS:
            # Python programs count in seconds, but the node would read the number as milliseconds.
            message = f"{parent}{key} is {value}, which has no unit. Pass a timedelta, datetime or string like '30s'."
            raise CarillonError("INVALID", message, parent + key)
        if isinstance(value, datetime) and value.utcoffset() is None:
            raise CarillonError("INVALID", f"{parent}{key} has no time zone. Set its tzinfo.", parent + key)
        if isinstance(value, Mapping):
            encoded[name] = _encode_options(value, f"{parent}{name}.", keeps_none)
        elif isinstance(value, timedelta):
            encoded[name] = round(value.total_seconds() * 1000)
        elif isinstance(value, date):
            encoded[name] = value.isoformat()
        elif value is not None or keeps_none:
            encoded[name] = value
    return encoded
