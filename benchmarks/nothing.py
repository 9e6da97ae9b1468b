"""A Python worker with an empty handler for the workers benchmark, built on the example worker."""
import pathlib, sys

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent / "examples/workers"))
from worker import work

work({"nothing": lambda run: None}, limit=500)
