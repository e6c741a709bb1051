"""Locates the `coracle` binary that this package installs as a script."""

from importlib.metadata import files
from pathlib import Path

__all__ = ["binary_path"]


def binary_path() -> str:
    """Returns the binary's absolute path, even if the scripts directory is not on `PATH`.

    Raises `FileNotFoundError` if the binary has been removed.
    """
    # `pip install --target` moves scripts to `bin` beside the package, and records a wrong path.
    candidates = [Path(__file__).parent.parent / "bin" / "coracle"]
    recorded = files("coracle-server") or ()
    candidates += [Path(str(file.locate())) for file in recorded if file.name == "coracle"]
    for path in candidates:
        if path.is_file():
            return str(path.resolve())
    raise FileNotFoundError(
        f"the coracle binary is missing from {candidates[-1].resolve()}; "
        "reinstall coracle-server, or set CORACLE_BIN for the test fixture"
    )
