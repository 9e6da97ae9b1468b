"""Executes runs on a pool of threads.

One thread fetches runs. Another sends heartbeats and outcomes, so that a run's log arrives before its outcome.
The thread that calls `run()` does no I/O, so it enforces deadlines even if the node hangs.

Invariants: an aborted run is never reported as completed, and a started run is never returned as unstarted.
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import json
import logging
import math
import multiprocessing
import os
import socket
import threading
import time
import traceback
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from queue import Empty, SimpleQueue
from typing import Any, TypeVar

from ._client import Client
from ._errors import CarillonError, NonRetryableError, RateLimitError, TransientError
from ._run import Run
from ._signals import handle_signals, restore_signals
from ._transport import to_json

# Shutdown waits for the pending fetch, because closing its connection could lose an at-most-once run in transit.
FETCH_WAIT_SECONDS = 2
TICK_SECONDS = 0.1
RETRY_SECONDS = 0.5
# How long aborted handlers can clean up after the grace period.
CLEANUP_SECONDS = 1
# The node's limits.
RUNS_MAX = 1000
RESULT_BYTES_MAX = 256 * 1024

logger = logging.getLogger("carillon")
Handler = TypeVar("Handler", bound=Callable[[Run], object])


@dataclass
class Lease:
    id: str
    run: Run
    renewed_at: float
    outcome: dict[str, Any] | None = None
    # The worker neither renews an abandoned lease nor reports its outcome, so the node treats the run as crashed.
    is_abandoned: bool = False

    def abandon(self, reason: str) -> None:
        self.is_abandoned = True
        self.run._abort(reason)


class Worker:
    """Fetches runs from the client's node, and calls their handlers.

    `concurrency` handlers run in parallel threads, and up to `prefetch` more runs wait in this process.
    The node reassigns a run after `lease` seconds without a heartbeat.
    At shutdown, running handlers have `grace` seconds to finish.
    `name` identifies the process in the run history, and defaults to the host name and process id.
    """

    def __init__(
        self,
        handlers: Mapping[str, Callable[[Run], object]] | None = None,
        *,
        client: Client | None = None,
        concurrency: int = 1,
        prefetch: int = 0,
        lease: float = 30,
        grace: float = 25,
        name: str | None = None,
    ) -> None:
        for option, value, low, high in (
            ("concurrency", concurrency, 1, RUNS_MAX),
            ("prefetch", prefetch, 0, RUNS_MAX - concurrency),
            ("lease", lease, 1, 86_400),
            ("grace", grace, 0, math.inf),
        ):
            if not isinstance(value, (int, float)) or not low <= value <= high:
                message = f"{option} is {value!r}. Expected a number from {low} to {high}."
                raise CarillonError("INVALID", message, option)
        self._handlers = dict(handlers or {})
        self._defaults: dict[str, dict[str, Any]] = {}
        self._client = client
        self._concurrency = concurrency
        self._capacity = concurrency + prefetch
        self._lease_seconds = lease
        self._grace_seconds = grace
        self._name = name
        self._leases: dict[str, Lease] = {}
        self._leases_changed = threading.Condition()
        self._waiting: SimpleQueue[Lease | None] = SimpleQueue()
        self._has_outcomes = threading.Event()
        self._stop_by: float | None = None
        self._has_started = False
        self._has_ended = False
        self._failure: Exception | None = None

    def handler(
        self,
        name: str,
        *,
        retry: int | dict[str, Any] | None = None,
        timeout: str | None = None,
        on_failure: str | None = None,
    ) -> Callable[[Handler], Handler]:
        """Returns a decorator that registers a handler. Use "name@label" for tasks with a label.

        `retry`, `timeout` (a duration such as "30s") and `on_failure` (the name of the handler that runs after a
        permanent failure) apply to tasks that lack these options.
        """
        options = {"retry": retry, "timeout": timeout, "onFailure": on_failure}
        defaults = {key: value for key, value in options.items() if value is not None}

        def register(function: Handler) -> Handler:
            self._handlers[name] = function
            self._defaults[name] = defaults
            return function

        return register

    def run(self) -> None:
        """Executes runs until `stop()` is called. In the main thread, SIGTERM and SIGINT also stop the worker.

        Waits for an unreachable node. Raises CarillonError for a permanent failure, such as a rejected token.
        Returns immediately while `multiprocessing` imports the main file into a new process.
        """
        # That process has another job, such as serving a handler's pool. Python's own check uses the same attribute.
        if getattr(multiprocessing.current_process(), "_inheriting", False):
            return
        if self._has_started:
            raise CarillonError("CLOSED", "A worker can run only once. Create another Worker.")
        self._transport = (self._client or Client())._transport
        self._has_started = True
        is_main_thread = threading.current_thread() is threading.main_thread()
        if is_main_thread:
            handle_signals(self.stop)
        executors = [self._start_thread(self._execute_runs) for _ in range(self._concurrency)]
        try:
            self._start_thread(self._report)
            self._supervise(self._start_thread(self._fetch_runs))
        finally:
            self.stop()
            self._has_ended = True
            if is_main_thread:
                restore_signals()
            for lease in self._current_leases():
                lease.abandon("closing")
            for _ in executors:
                self._waiting.put(None)
            deadline = time.monotonic() + CLEANUP_SECONDS
            for thread in executors:
                thread.join(max(0, deadline - time.monotonic()))
            self._transport.close()
        if self._failure is not None:
            raise self._failure

    def stop(self) -> None:
        """Starts a graceful shutdown and returns immediately. Safe in any thread and in a signal handler."""
        if self._stop_by is None:
            self._stop_by = time.monotonic() + self._grace_seconds

    def _start_thread(self, loop: Callable[[], None]) -> threading.Thread:
        def guarded() -> None:
            try:
                loop()
            except Exception as error:
                self._failure = self._failure or error
                self.stop()

        # A daemon thread lets the process exit even if a handler ignores the abort.
        thread = threading.Thread(target=guarded, name=f"carillon{loop.__name__}", daemon=True)
        thread.start()
        return thread

    def _current_leases(self) -> list[Lease]:
        with self._leases_changed:
            return list(self._leases.values())

    def _supervise(self, fetcher: threading.Thread) -> None:
        while fetcher.is_alive() or self._leases:
            time.sleep(TICK_SECONDS)
            now = time.monotonic()
            leases = self._current_leases()
            if self._stop_by is not None:
                self._return_waiting_runs()
            for lease in leases:
                if not lease.is_abandoned and now > lease.renewed_at + self._lease_seconds:
                    logger.warning("The lease of run %s expired, because no heartbeat succeeded.", lease.run.id)
                    lease.abandon("lost")
            if self._stop_by is not None and now >= self._stop_by:
                for lease in leases:
                    if lease.outcome is None and not lease.is_abandoned:
                        logger.warning("Run %s did not finish within the grace period.", lease.run.id)
                        lease.abandon("closing")
                is_settled = not fetcher.is_alive() and all(each.is_abandoned for each in self._current_leases())
                if is_settled or now >= self._stop_by + FETCH_WAIT_SECONDS + RETRY_SECONDS:
                    return

    def _return_waiting_runs(self) -> None:
        try:
            while (lease := self._waiting.get_nowait()) is not None:
                lease.outcome = {"returned": True}
        except Empty:
            self._has_outcomes.set()

    def _fetch_runs(self) -> None:
        name = self._name or f"{socket.gethostname()[:80]}/{os.getpid()}"
        request = {"worker": name, "wait": FETCH_WAIT_SECONDS * 1000, "lease": round(self._lease_seconds * 1000)}
        is_reachable = True
        while self._stop_by is None:
            with self._leases_changed:
                limit = self._capacity - len(self._leases)
                if limit == 0:
                    self._leases_changed.wait(TICK_SECONDS)
                    continue
            body = {**request, "handlers": list(self._handlers), "limit": limit}
            if defaults := [{"handler": key, **each} for key, each in list(self._defaults.items()) if each]:
                body["defaults"] = defaults
            try:
                runs = self._transport.request("POST", "/v1/worker/fetch", body, wait=FETCH_WAIT_SECONDS)["runs"]
            except TransientError as error:
                if is_reachable:
                    logger.warning("Cannot fetch runs. Retrying until the node responds. %s", error)
                is_reachable = False
                time.sleep(RETRY_SECONDS)
                continue
            is_reachable = True
            with self._leases_changed:
                for raw in runs:
                    lease = self._leases[raw["lease"]] = Lease(raw["lease"], Run(raw), time.monotonic())
                    self._waiting.put(lease)

    def _execute_runs(self) -> None:
        while (lease := self._waiting.get()) is not None:
            can_start = self._stop_by is None and not lease.run.aborted.is_set()
            # This thread is reused, so a run gets its own context variables.
            context = contextvars.copy_context()
            lease.outcome = context.run(self._execute, lease.run) if can_start else {"returned": True}
            self._has_outcomes.set()

    def _execute(self, run: Run) -> dict[str, Any]:
        try:
            result = self._handlers[run.name](run)
            if inspect.iscoroutine(result):
                result = asyncio.run(result)
            if run.aborted.is_set():
                raise CarillonError("ABORTED", f"The run was aborted ({run.abort_reason}).")
        except BaseException as error:  # Includes sys.exit(), which would silently end this thread.
            return _error_outcome(error)
        return {} if result is None else _result_outcome(result)

    def _report(self) -> None:
        # Heartbeats also deliver cancellations, so they are more frequent than a long lease requires.
        interval = min(1, self._lease_seconds / 4)
        while not self._has_ended:
            self._has_outcomes.wait(TICK_SECONDS)
            self._has_outcomes.clear()
            leases = self._current_leases()
            finished = [lease for lease in leases if lease.outcome is not None]
            active = [lease for lease in leases if not lease.is_abandoned]
            due_at = time.monotonic() - interval
            has_final_updates = any(lease.run._updates for lease in finished if not lease.is_abandoned)
            try:
                if has_final_updates or any(lease.renewed_at <= due_at for lease in active):
                    self._send_heartbeats([(lease, lease.run._take_updates()) for lease in active])
                self._send_outcomes([lease for lease in finished if not lease.is_abandoned])
            except TransientError:
                time.sleep(min(interval, RETRY_SECONDS))
                continue
            with self._leases_changed:
                for lease in finished:
                    del self._leases[lease.id]
                self._leases_changed.notify()

    def _send_heartbeats(self, batch: list[tuple[Lease, dict[str, Any]]]) -> None:
        sent_at = time.monotonic()
        response = self._post("heartbeat", [{"lease": lease.id, **updates} for lease, updates in batch])
        if not isinstance(response, CarillonError):
            reasons = {each["lease"]: each["reason"] for each in response["over"]}
            for lease, _ in batch:
                lease.renewed_at = sent_at
                if lease.id in reasons:
                    lease.run._abort(reasons[lease.id])
        elif len(batch) > 1:
            self._send_heartbeats(batch[: len(batch) // 2])
            self._send_heartbeats(batch[len(batch) // 2 :])
        else:
            lease, updates = batch[0]
            if not updates:
                raise response
            logger.warning("The progress or log of run %s was rejected. %s", lease.run.id, response)
            self._send_heartbeats([(lease, {})])

    def _send_outcomes(self, batch: list[Lease]) -> None:
        if not batch:
            return
        response = self._post("end", [{"lease": lease.id, **(lease.outcome or {})} for lease in batch])
        if not isinstance(response, CarillonError):
            for refused in response["refused"]:
                logger.warning("%s", refused["message"])
        elif len(batch) > 1:
            self._send_outcomes(batch[: len(batch) // 2])
            self._send_outcomes(batch[len(batch) // 2 :])
        elif "result" in (batch[0].outcome or {}):
            batch[0].outcome = _invalid_result_outcome(response.message)
            self._send_outcomes(batch)
        elif cause := (batch[0].outcome or {}).get("resultError"):
            # A node of version 0.6.1 does not know the field.
            batch[0].outcome = {"error": {"message": f"The result cannot be stored: {cause}", "retryable": False}}
            self._send_outcomes(batch)
        else:
            raise response

    def _post(self, route: str, runs: list[dict[str, Any]]) -> dict[str, Any] | CarillonError:
        """Returns the error if the body is invalid, so that the caller can isolate the run that caused it."""
        try:
            return self._transport.request("POST", f"/v1/worker/{route}", {"runs": runs})
        except CarillonError as error:
            if error.code == "INVALID":
                return error
            raise


def _result_outcome(result: object) -> dict[str, Any]:
    try:
        text = to_json(result)
    except Exception as error:
        return _invalid_result_outcome(str(error))
    # The node checks the exact size. Escaping makes non-ASCII text at most three times as long.
    if len(text) > 3 * RESULT_BYTES_MAX:
        return _invalid_result_outcome(f"It exceeds {RESULT_BYTES_MAX} bytes. Return a reference to the data.")
    return {"result": json.loads(text)}  # A copy, because the next run may modify the object.


def _invalid_result_outcome(cause: str) -> dict[str, Any]:
    """The handler has done its work, so the run completes. Only reading its result fails."""
    return {"resultError": cause[:1000] or "unknown cause"}


def _error_outcome(error: BaseException) -> dict[str, Any]:
    details = {
        "name": type(error).__name__,
        # Unlike str(error), this survives a broken __str__ method.
        "message": str(traceback.TracebackException.from_exception(error))[:2000],
        "stack": traceback.format_exc()[-4000:],
        "retryable": not isinstance(error, NonRetryableError),
    }
    if isinstance(error, RateLimitError):
        details["retryAfter"] = error.retry_after
    return {"error": details}
