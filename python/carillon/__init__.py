"""Schedules Carillon tasks and executes their runs through a node's HTTP API."""

from ._client import Client, Task
from ._errors import CarillonError, NonRetryableError, RateLimitError
from ._run import Run
from ._worker import Worker

__all__ = ["CarillonError", "Client", "NonRetryableError", "RateLimitError", "Run", "Task", "Worker"]
