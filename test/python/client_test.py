"""Tests the Python client. client.long.test.ts supplies the node and runs each test in its own process."""

import multiprocessing
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from contextvars import ContextVar
from datetime import datetime, timedelta, timezone
from queue import Queue

from carillon import CarillonError, Client, NonRetryableError, RateLimitError, Worker
from carillon._errors import TransientError

HANG_SECONDS = 60


def faulty_client(loses_response):
    """Returns a client whose requests reach the node, but fail if `loses_response(path)` is true."""
    client = Client()
    send = client._transport.request

    def request(method, path, *args, **options):
        response = send(method, path, *args, **options)
        if loses_response(path):
            raise TransientError("UNREACHABLE", "The response was lost.")
        return response

    client._transport.request = request
    return client


class ClientTest(unittest.TestCase):
    def setUp(self):
        self.client = Client()
        self.name = f"handler-{os.getpid()}"

    def schedule(self, payload=None, **options):
        return self.client.schedule(self.name, payload, **options)

    def start(self, handler, **options):
        threading.Thread(target=Worker({self.name: handler}, **options).run, daemon=True).start()

    def get(self, task, part=""):
        return self.client._transport.request("GET", f"/v1/tasks/{task.id}{part}")

    def until(self, condition):
        deadline = time.monotonic() + HANG_SECONDS
        while not condition():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.1)

    def fails(self, pattern, call, *args, **options):
        self.assertRaisesRegex(CarillonError, pattern, call, *args, **options)

    def test_schedules_and_cancels(self):
        at = datetime(2090, 1, 1, tzinfo=timezone(timedelta(hours=2)))
        options = {"id": "a:b", "at": at, "start_within": timedelta(minutes=1), "retry": {"max_delay": "1m"}}
        task = self.schedule({"user_id": None}, meta={"trace_id": "é"}, **options)
        stored = self.get(task)
        self.assertEqual(stored["nextAt"], at.timestamp() * 1000)
        self.assertEqual((stored["payload"], stored["meta"]), ({"user_id": None}, {"trace_id": "é"}))
        self.assertRaises(TimeoutError, task.result, 0.05)
        self.assertEqual([task.cancel(), task.cancel()], [True, False])

    def test_updates_only_the_named_options(self):
        task = self.schedule({"a_b": 1}, after="1h", timeout="1m", meta={"trace_id": "t", "old_key": "o"})
        before = self.client.task(task.id)
        changes = {"timeout": None, "retry": {"max_delay": timedelta(minutes=2)}, "meta": {"old_key": None}}
        version = self.client.update(task.id, if_unchanged=before["version"], **changes)
        policy = {**before["policy"], "timeoutMs": 0, "retry": {**before["policy"]["retry"], "maxDelayMs": 120_000}}
        expected = {**before, "policy": policy, "meta": {"trace_id": "t"}, "version": version}
        self.assertEqual(self.client.task(task.id), expected)
        self.fails("CONFLICT", self.client.update, task.id, if_unchanged=before["version"], priority=1)
        task.cancel()
        self.assertIsNone(self.client.task("absent"))

    def test_explains_bad_input(self):
        self.fails("NOT_FOUND", self.client.cancel, "absent")
        self.fails("has no unit", self.schedule, after=10)
        self.fails("no time zone", self.schedule, at=datetime(2090, 1, 1))
        self.fails("cron is None", self.schedule, id="nightly", cron=None)
        self.fails("INVALID.*soon", self.schedule, after="soon")
        self.fails("CARILLON_URL", Client, "127.0.0.1")
        self.fails("CARILLON_TOKEN", Client, token="a\nb")
        self.fails("concurrency is 0", Worker, concurrency=0)
        self.fails("404.*its path", Client(os.environ["CARILLON_URL"].replace("/jobs", "")).cancel, "a")
        self.fails("UNAUTHORIZED", Worker({"a": print}, client=Client(token="wrong")).run)

    def test_replaces_a_closed_idle_connection(self):
        client = Client(retry_for=0)
        task = client.schedule(self.name)
        client._transport._idle[os.getpid()][0].sock.shutdown(socket.SHUT_RDWR)
        self.assertTrue(task.cancel())

    def test_survives_lost_responses(self):
        to_lose = {"/v1/tasks": True, "/v1/worker/end": True}
        self.client = faulty_client(lambda path: to_lose.pop(path, False))
        tasks = [self.schedule(1), self.schedule(2)]
        payloads = []
        self.start(lambda run: payloads.append(run.payload), client=self.client)
        for task in tasks:
            task.result()
        self.assertEqual((sorted(payloads), to_lose), ([1, 2], {}))

    def test_runs_async_handlers_concurrently_with_meta(self):
        barrier = threading.Barrier(2)

        async def handler(run):
            barrier.wait()
            return [run.payload, run.meta, run.tenant]

        self.start(handler, concurrency=2)
        tasks = [self.schedule(0, meta={"a": "b"}, tenant="acme"), self.schedule()]
        self.assertEqual([task.result() for task in tasks], [[0, {"a": "b"}, "acme"], [None, {}, None]])

    def test_a_run_does_not_see_the_context_of_an_earlier_run(self):
        customer = ContextVar("customer", default="nobody")
        self.start(lambda run: [customer.get(), customer.set(run.payload)][0])
        self.assertEqual([self.schedule(each).result() for each in "ab"], ["nobody", "nobody"])

    def test_does_not_start_again_in_the_process_of_a_pool(self):
        source = f"""
import multiprocessing
from carillon import Worker
def handler(run):
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        return pool.apply_async(abs, [run.payload]).get({HANG_SECONDS})
Worker({{{self.name!r}: handler}}).run()
"""
        with tempfile.NamedTemporaryFile("w", suffix=".py") as script:
            script.write(source)
            script.flush()
            worker = subprocess.Popen([sys.executable, script.name])
            self.addCleanup(worker.wait)
            self.addCleanup(worker.terminate)
            self.assertEqual(self.schedule(-3, retry=False).result(), 3)

    def test_fetches_tasks_with_a_label(self):
        task = self.schedule(label="gpu", retry=False)
        self.name += "@gpu"
        self.start(lambda run: "done")
        self.assertEqual(task.result(), "done")

    def test_runs_the_failure_hook_of_a_handler(self):
        failures = []
        worker = Worker()
        worker.handler(self.name, retry=1, on_failure=self.name + ".hook")(lambda run: 1 / 0)
        worker.handler(self.name + ".hook")(lambda run: failures.append(run.payload["task"]))
        threading.Thread(target=worker.run, daemon=True).start()
        task = self.schedule()
        self.until(lambda: failures == [task.id])

    def test_retries_errors_unless_they_are_permanent(self):
        def handler(run):
            if run.attempt == 1:
                sys.exit(1)
            raise NonRetryableError(f"attempt {run.attempt}")

        self.start(handler)
        self.fails("RUN_FAILED.*NonRetryableError: attempt 2", self.schedule(retry={"base": "1ms"}).result)

    def test_completes_runs_with_invalid_results_and_rejects_reading_them(self):
        results = [2**60 + 1, float("nan"), {1}, {1: "a"}, "x" * 300_000, "x" * 9_000_000, "valid"]
        tasks = [self.schedule(i) for i in range(len(results))]

        def handler(run):
            run.progress(2**60 + 1)
            return results[run.payload]

        self.start(handler, prefetch=10)
        self.assertEqual(tasks.pop().result(), "valid")
        for task in tasks:
            self.fails("NO_RESULT.*its result", task.result)

    def test_pauses_after_a_rate_limit_without_using_an_attempt(self):
        starts = []

        def handler(run):
            starts.append(time.monotonic())
            if len(starts) == 1:
                raise RateLimitError(retry_after="1.5")
            return run.attempt

        tasks = [self.schedule(retry=False), self.schedule(retry=False)]
        self.start(handler)
        self.assertEqual([task.result() for task in tasks], [1, 1])
        self.assertGreater(starts[1] - starts[0], 1.2)

    def test_fails_a_rate_limited_run_that_cannot_be_repeated(self):
        def handler(run):
            raise RateLimitError("slow down", retry_after=run.payload)

        self.start(handler)
        self.fails("RUN_FAILED.*slow down", self.schedule(0, guarantee="at-most-once").result)

    def test_pauses_although_retry_after_is_malformed(self):
        headers = ["soon"]

        def handler(run):
            if headers:
                raise RateLimitError(retry_after=headers.pop())
            return run.attempt

        self.start(handler)
        self.assertEqual(self.schedule(retry=False).result(), 1)

    def test_heartbeats_carry_progress_logs_and_cancellation(self):
        reasons = Queue()

        def handler(run):
            run.log("step", 1)
            run.progress({"done": 1})
            run.aborted.wait()
            reasons.put(run.abort_reason)

        self.start(handler)
        task = self.schedule()
        self.until(lambda: [run.get("progress") for run in self.get(task, "/runs")["runs"]] == [{"done": 1}])
        self.assertIn("step 1", str(self.get(task, "/logs")))
        task.cancel()
        self.assertEqual(reasons.get(), "cancelled")
        self.fails("RUN_CANCELLED", task.result)

    def test_aborts_a_run_whose_heartbeats_fail_and_discards_its_result(self):
        reasons = Queue()
        client = faulty_client(lambda path: path.endswith("heartbeat"))
        self.start(lambda run: run.aborted.wait() and reasons.put(run.abort_reason), client=client, lease=5)
        self.fails("RUN_LOST", self.schedule(guarantee="at-most-once").result)
        self.assertEqual(reasons.get(), "lost")

    def test_sigterm_finishes_started_runs_and_returns_the_others(self):
        def handler(run):
            self.until(lambda: len(worker._leases) == 2)
            os.kill(os.getpid(), signal.SIGTERM)
            self.until(lambda: len(worker._leases) == 1)
            return "first"

        tasks = [self.schedule(guarantee="at-most-once") for _ in range(2)]
        worker = Worker({self.name: handler}, prefetch=1)
        worker.run()
        self.assertEqual(signal.getsignal(signal.SIGTERM), signal.SIG_DFL)
        self.start(lambda run: "second")
        self.assertEqual(sorted(task.result() for task in tasks), ["first", "second"])

    def test_a_forked_process_can_be_terminated(self):
        def handler(run):
            child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[HANG_SECONDS])
            child.start()
            child.terminate()
            child.join()
            worker.stop()
            return child.exitcode

        task = self.schedule()
        worker = Worker({self.name: handler})
        worker.run()
        self.assertEqual(task.result(), -signal.SIGTERM)

    def test_a_stuck_handler_does_not_block_shutdown(self):
        runs = []

        def handler(run):
            runs.append(run)
            worker.stop()
            threading.Event().wait()

        self.schedule()
        worker = Worker({self.name: handler}, grace=0)
        worker.run()
        self.assertEqual([run.abort_reason for run in runs], ["closing"])


if __name__ == "__main__":
    unittest.main()
