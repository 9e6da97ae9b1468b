"""The errors that the client raises, and the errors with which handlers control retries."""

from __future__ import annotations

import re
import time
from datetime import datetime, timedelta


class CarillonError(Exception):
    """A call or an awaited run failed. `code` is stable. `field` names the invalid option, if any."""

    def __init__(self, code: str, message: str, field: str | None = None) -> None:
        super().__init__(code, message, field)
        self.code = code
        self.message = message
        self.field = field

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


class TransientError(CarillonError):
    """Repeating the request may succeed."""


class NonRetryableError(Exception):
    """Raise this error in a handler to fail the run without further attempts."""


class RateLimitError(Exception):
    """Raise this error in a handler to pause the handler in the whole mesh. The run uses no attempt.

    `retry_after` is a number of seconds, a duration, a time, or the value of a Retry-After header.
    The default is 1 second.
    """

    def __init__(
        self,
        message: str = "A rate limit was reached.",
        *,
        retry_after: float | str | timedelta | datetime | None = None,
    ) -> None:
        super().__init__(message)
        if isinstance(retry_after, datetime):
            retry_after = retry_after.timestamp() - time.time()
        elif isinstance(retry_after, timedelta):
            retry_after = retry_after.total_seconds()
        elif isinstance(retry_after, str) and re.fullmatch(r"\d+(\.\d+)?", retry_after):
            retry_after = float(retry_after)
        if isinstance(retry_after, (int, float)):
            retry_after = f"{max(0, round(retry_after * 1000))}ms"
        self.retry_after: str = retry_after or "1s"
