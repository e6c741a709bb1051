"""Provides a cluster and a directory per test file, and prints the end of each log when a test fails."""

import tempfile
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from cluster import Cluster


@pytest.fixture(scope="module")
def folder() -> Iterator[Path]:
    # Avoid pytest's directory, which only its owner may enter, because PostgreSQL does not run as root.
    with tempfile.TemporaryDirectory(prefix="coracle-programs-") as name:
        Path(name).chmod(0o711)
        yield Path(name)


@pytest.fixture(scope="module")
def nodes(folder: Path) -> Iterator[Cluster]:
    cluster = Cluster(folder)
    yield cluster
    cluster.stop()


@pytest.fixture
def cluster(nodes: Cluster) -> Cluster:
    """The tests of a file share a cluster. Each test starts with all three nodes running."""
    nodes.start()
    return nodes


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Function) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed and isinstance(folder := item.funcargs.get("folder"), Path):
        for log in sorted(folder.glob("*.log")):
            report.sections.append((log.name, "\n".join(log.read_text(errors="replace").splitlines()[-25:])))
    return report
