"""The argument of a handler."""

from __future__ import annotations

import json
import threading
from collections.abc import Mapping
from datetime import datetime, timezone
from typing import Any

from ._errors import CarillonError
from ._transport import to_json

# The node's limits for one log line or progress value, and for the log of one attempt.
TEXT_LENGTH_MAX = 8192
LOG_LINES_MAX = 1000


class Run:
    """One attempt to execute a task."""

    def __init__(self, raw: Mapping[str, Any]) -> None:
        self.raw = raw
        """The run as the HTTP API returned it."""
        self.id: str = raw["run"]
        """The same for every attempt, so it can serve as an idempotency key."""
        self.task_id: str = raw["task"]
        self.name: str = raw["name"]
        self.payload: Any = raw.get("payload")
        self.meta: Mapping[str, str] = raw.get("meta", {})
        self.tenant: str | None = raw.get("tenant")
        self.attempt: int = raw["attempt"]
        """Starts at 1."""
        self.scheduled_at = datetime.fromtimestamp(raw["scheduledAt"] / 1000, timezone.utc)
        self.backfilled: bool = raw.get("backfilled", False)
        self.fence: str | None = raw.get("fence")
        """The fencing token of an at-most-once or exactly-once run."""
        self.aborted = threading.Event()
        """Set when the handler should stop. The handler's result is then discarded."""
        self.abort_reason: str | None = None
        """For example "cancelled", "timeout", "closing" or "lost"."""
        self._lock = threading.Lock()
        self._updates: dict[str, Any] = {}

    def progress(self, value: object) -> None:
        """Reports progress as any JSON value. The worker sends the latest value in the background."""
        text = to_json(value)
        if len(text) > TEXT_LENGTH_MAX:
            message = f"progress is {len(text)} characters as JSON. Report at most {TEXT_LENGTH_MAX}."
            raise CarillonError("INVALID", message, "progress")
        with self._lock:
            self._updates["progress"] = json.loads(text)

    def log(self, *values: object) -> None:
        """Adds a line to the run's log. The values are joined as by `print()`."""
        line = " ".join(map(str, values))[:TEXT_LENGTH_MAX]
        with self._lock:
            lines = self._updates.setdefault("log", [])
            if len(lines) < LOG_LINES_MAX:
                lines.append(line)

    def _take_updates(self) -> dict[str, Any]:
        with self._lock:
            updates, self._updates = self._updates, {}
        return updates

    def _abort(self, reason: str) -> None:
        self.abort_reason = self.abort_reason or reason
        self.aborted.set()
