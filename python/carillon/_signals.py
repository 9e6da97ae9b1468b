"""Handles the shutdown signals in the worker's process, but not in the processes that a handler forks."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable
from typing import Any

_previous_handlers: dict[int, Any] = {}
_forking = threading.local()


def handle_signals(stop: Callable[[], None]) -> None:
    """Calls `stop` on SIGTERM and SIGINT. Only the main thread can handle signals."""
    for number in (signal.SIGTERM, signal.SIGINT):
        _previous_handlers[number] = signal.signal(number, lambda *_: stop())


def restore_signals() -> None:
    for number, handler in _previous_handlers.items():
        signal.signal(number, signal.SIG_DFL if handler is None else handler)
    _previous_handlers.clear()


def _block_signals() -> None:
    # A signal would be lost if it reached the child before the child has restored its handlers.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, list(_previous_handlers))


def _unblock_signals() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _reset_child() -> None:
    restore_signals()
    _unblock_signals()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_block_signals, after_in_parent=_unblock_signals, after_in_child=_reset_child)
