from pathlib import Path

import pytest
from conftest import run_python

CLIENT = Path(__file__).parents[1]


@pytest.mark.parametrize("path", sorted(CLIENT.glob("examples/*.py")), ids=lambda path: path.stem)
def test_example(coracle_server, path):
    _, errors = run_python("-W", "error", path)
    assert errors == ""


def test_work_queue_example(coracle_server):
    output, _ = run_python(CLIENT.parents[1] / "examples/work_queue/main.py")
    assert "ok: 29 orders were billed once each" in output
