#!/usr/bin/env python3
"""A Python worker that counts words. See docs/guides/python.md.

    CARILLON_URL=http://127.0.0.1:7410 CARILLON_TOKEN=... python3 worker.py
"""
import pathlib
import sys

# In your own project, run `pip install node_modules/carillon/python` instead.
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent / "../../python"))
from carillon import Run, Worker


def count_words(run: Run) -> dict[str, int]:
    return {"count": len(run.payload["words"].split())}


if __name__ == "__main__":
    Worker({"count-words": count_words}, concurrency=4).run()
