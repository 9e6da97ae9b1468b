#!/usr/bin/env python3
"""A Python worker with no dependencies. It fetches runs from a node and calls a function for each run.

    CARILLON_URL=http://127.0.0.1:7410 CARILLON_TOKEN=... python3 worker.py
"""
import http.client, json, os, signal, socket, threading, time, urllib.parse

LEASE_S = 30
ending = threading.Event()


class Node:
    """A connection to one node, which reconnects automatically."""

    def __init__(self):
        self.url = urllib.parse.urlsplit(os.environ["CARILLON_URL"])
        self.headers = {"authorization": "Bearer " + os.environ["CARILLON_TOKEN"], "content-type": "application/json"}
        self.connection = None

    def call(self, what, **body):
        while True:
            is_new = self.connection is None
            try:
                if is_new:
                    secure = self.url.scheme == "https"
                    self.connection = (http.client.HTTPSConnection if secure else http.client.HTTPConnection)(self.url.netloc, timeout=90)
                self.connection.request("POST", "/v1/worker/" + what, json.dumps(body), self.headers)
                response = self.connection.getresponse()
                answer = json.loads(response.read())
                if response.status == 200:
                    return answer
                if response.status < 500:
                    raise SystemExit(answer["error"]["message"])
            except (OSError, http.client.HTTPException):
                pass  # The node closed an idle connection or is unreachable. Leases stay valid until they expire.
            self.connection = None
            if is_new and ending.wait(1):
                raise SystemExit("the node is unreachable")


def work(handlers, limit=10):
    """Calls handlers[name](run) for each run until SIGTERM. run["over"]() returns True if the handler should stop."""
    held, over = {}, set()
    signal.signal(signal.SIGTERM, lambda *_: ending.set())

    def keep():
        node = Node()
        while True:
            time.sleep(LEASE_S / 3)
            leases = list(held)
            if leases:
                over.update(each["lease"] for each in node.call("heartbeat", runs=[{"lease": lease} for lease in leases])["over"])

    threading.Thread(target=keep, daemon=True).start()
    node, name = Node(), f"{socket.gethostname()}/{os.getpid()}"
    while not ending.is_set():
        runs = node.call("fetch", worker=name, handlers=list(handlers), limit=limit, wait="10s", lease=f"{LEASE_S}s")["runs"]
        held.update((run["lease"], run) for run in runs)
        ends, since = [], time.monotonic()
        for run in runs:
            run["over"] = lambda lease=run["lease"]: lease in over
            try:
                result = handlers[run["name"]](run)
                json.dumps(result)  # Fails the run if the result cannot be serialized.
                ends.append({"lease": run["lease"], "result": result})
            except Exception as error:
                ends.append({"lease": run["lease"], "error": {"name": type(error).__name__, "message": str(error)}})
            if run is runs[-1] or time.monotonic() > since + 1:  # Report early, so a crash repeats fewer runs.
                for refused in node.call("end", runs=ends)["refused"]:
                    print(refused["message"], flush=True)
                ends, since = [], time.monotonic()
        held.clear()


if __name__ == "__main__":
    work({"count-words": lambda run: {"count": len(run["payload"]["words"].split())}})
