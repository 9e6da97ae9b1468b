#!/usr/bin/env python3
"""A Python worker that counts words. See docs/guides/python.md.

    CARILLON_URL=http://127.0.0.1:7410 CARILLON_TOKEN=... python3 worker.py
"""
import pathlib
import sys
from typing import Any, Callable

# In your own project, run `pip install node_modules/carillon/python` instead.
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent / "../../python"))
from carillon import Run, Worker


def count_words(run: Run) -> dict[str, int]:
    return {"count": len(run.payload["words"].split())}


def work(handlers: dict[str, Callable[[dict[str, Any]], object]], limit: int = 10) -> None:
    """Deprecated: use Worker. Supports programs that import this file and expect each run as a dict."""

    def handle(run: Run) -> object:
        return handlers[run.name]({**run.raw, "over": run.aborted.is_set})

    Worker(dict.fromkeys(handlers, handle), prefetch=limit - 1, grace=float("inf")).run()


if __name__ == "__main__":
    Worker({"count-words": count_words}, concurrency=4).run()
