"""Runs the applications in their usual servers, against a real node."""

import contextlib
import http.client
import json
import socket
import subprocess
import sys
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from importlib.metadata import version
from pathlib import Path

import pytest

import coracle_client as cc

HERE = Path(__file__).parent
DEADLINE = 60


def until(condition):
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, "the condition did not become true"
        time.sleep(0.02)


@contextlib.contextmanager
def serve(*command):
    """Starts a server on the socket `{fd}`, and yields a function that gets a path from it."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address, descriptor = listener.getsockname(), listener.fileno()
        arguments = [sys.executable, "-m", *(it.format(fd=descriptor) for it in command)]
        process = subprocess.Popen(arguments, cwd=HERE, pass_fds=[descriptor])

    def get(path):
        with contextlib.closing(http.client.HTTPConnection(*address, DEADLINE)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            assert response.status == 200
            return json.load(response)

    try:
        yield get
    finally:
        process.terminate()
        try:
            process.wait(DEADLINE)
        finally:
            process.kill()


@pytest.fixture
def fastapi(coracle):
    options = ("--fd={fd}", "--log-level=warning", "--timeout-graceful-shutdown=5")
    with serve("uvicorn", *options, "fastapi_app:app") as get:
        yield get


def gunicorn(*options):
    fixed = ("--bind=fd://{fd}", "--no-control-socket", "--graceful-timeout=5")
    return serve("gunicorn", *fixed, *options, "django_app")


def test_the_dependencies_are_the_oldest_declared():
    project = tomllib.loads((HERE.parent / "pyproject.toml").read_text())["project"]
    for requirement in project.get("dependencies", []) + project["optional-dependencies"]["async"]:
        name, oldest = requirement.split(">=")
        assert version(name) in (oldest, f"{oldest}.0")
    assert HERE.parent not in Path(cc.__file__).parents


def test_the_wires_work_with_the_oldest_dependencies():
    tests = [str(HERE.parent / "tests" / it) for it in ("test_wires.py", "test_asyncio.py")]
    command = [sys.executable, "-m", "pytest", "-q", "-c", "pytest.ini", "-k", "aiohttp or asyncio"]
    subprocess.run([*command, f"--confcutdir={HERE.parent}", *tests], cwd=HERE, check=True)


def test_fastapi_requests_share_a_semaphore_object(coracle, fastapi):
    with ThreadPoolExecutor(8) as pool:
        assert len(set(pool.map(fastapi, ["/gpu"] * 40))) == 40
    until(lambda: not coracle.api.sessions_list().items)


def test_fastapi_requests_that_nest_locks_in_opposite_order_get_would_deadlock(coracle, fastapi):
    coracle.latch("both").create(count=2)
    with ThreadPoolExecutor(2) as pool:
        results = pool.map(fastapi, ["/nested/a/b", "/nested/b/a"])
        assert sorted(results) == ["done", "would_deadlock"]


def test_a_fastapi_dependency_does_not_enclose_the_next_request_of_its_thread(coracle, fastapi):
    coracle.latch("finish").create(count=1)
    with ThreadPoolExecutor(2) as pool:
        holder = pool.submit(fastapi, "/hold/a")
        until(lambda: coracle.api.locks_list().items)
        waiter = pool.submit(fastapi, "/lock/a")
        until(lambda: waiter.done() or coracle.lock("a").show().waiters)
        coracle.latch("finish").count_down("test")
        assert holder.result() == waiter.result(), "the requests did not share a thread"


GEVENT = ["--worker-class=gevent"]
PRELOADS = {
    "sync": ["--preload"],
    "gevent": ["--preload", *GEVENT],
    "patched-early": ["--preload", "--config=patch_early.py", *GEVENT],
}


@pytest.mark.parametrize(
    "options",
    [GEVENT, PRELOADS["gevent"], PRELOADS["patched-early"]],
    ids=["plain", "preload", "patched-early"],
)
def test_django_under_gevent(coracle, options):
    with gunicorn(*options) as get, ThreadPoolExecutor(8) as pool:
        # A wait for the lock must not block the other requests of the only worker.
        with coracle.lock("a"):
            waiters = [pool.submit(get, "/locked/a") for _ in range(8)]
            until(lambda: len(coracle.lock("a").show().waiters) == 8)
            assert get("/locked/b") == 1
        assert [it.result() for it in waiters] == [1] * 8
        assert get("/busy") == 1
        assert get("/work") == [1]


@pytest.mark.parametrize("options", PRELOADS.values(), ids=PRELOADS)
def test_the_first_read_of_a_preloaded_copy_is_current(coracle, options):
    coracle.kv.put("config/mode", "old")
    with gunicorn(*options) as get:
        get("/ready")
        coracle.kv.put("config/mode", "new")
        with coracle.service("db").register(id="db1", address="127.0.0.1", port=1, linger=0):
            assert get("/copies") == {"mode": "new", "instances": ["db1"]}
        assert get("/locked/a") == 1


def test_computing_threads_keep_their_locks(coracle_server):
    subprocess.run([sys.executable, HERE / "computing_threads.py"], check=True, timeout=240)
