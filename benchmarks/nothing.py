"""A Python worker with an empty handler for the workers benchmark."""
import pathlib, sys

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent / "python"))
from carillon import Worker

Worker({"nothing": lambda run: None}, prefetch=499).run()
