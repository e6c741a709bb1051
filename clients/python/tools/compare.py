"""Prints the changes that break the public API, given the old and the new source folder."""

import sys

import griffe

PUBLIC_MODULES = ("coracle_client", "coracle_client.celery", "coracle_client.testing")
# Programs reach these as `client.api`.
UNEXPORTED = ("coracle_client.generated.calls.Api", "coracle_client.generated.calls.AsyncApi")


def public_api(folder: str) -> griffe.Module:
    """Returns a module of only the exported names. Griffe would take every submodule as public."""
    package = griffe.load("coracle_client", search_paths=[folder], try_relative_path=False)
    modules = package.modules_collection
    # An earlier release lacks the modules that were added since.
    present = {package.path, *(module.path for module in package.modules.values())}
    public = [path for path in PUBLIC_MODULES if path in present]
    exported = [f"{path}.{name}" for path in public for name in modules[path].exports]
    api = griffe.Module("api", filepath=package.filepath, modules_collection=modules)
    api.exports = []
    for path in (*exported, *UNEXPORTED):
        name = path.removeprefix("coracle_client.").replace(".", "/")
        api.set_member(name, griffe.Alias(name, path))
        api.exports.append(name)
    return api


def is_same_default(breakage: griffe.Breakage) -> bool:
    """Griffe compares the source of defaults, but `_Fallback(x)` is a `str` that equals `x`."""
    return (
        breakage.kind is griffe.BreakageKind.PARAMETER_CHANGED_DEFAULT
        and str(breakage.new_value.default) == f"_Fallback({breakage.old_value.default})"
    )


def main(old: str, new: str) -> int:
    found = {
        breakage.explain()
        for breakage in griffe.find_breaking_changes(public_api(old), public_api(new))
        # A blocking method is an attribute whose value is an implementation detail.
        if breakage.kind is not griffe.BreakageKind.ATTRIBUTE_CHANGED_VALUE
        and not is_same_default(breakage)
    }
    for explanation in sorted(found):
        print(explanation)
    return int(bool(found))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
