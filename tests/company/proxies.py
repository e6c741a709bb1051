"""Runs nginx or HAProxy with the manual's configuration, unchanged.

The test's own namespaces provide the addresses and the files that it names.
"""

import asyncio
import contextlib
from pathlib import Path
from subprocess import DEVNULL, STDOUT, check_output

from half_failures.machines import Machine, connect, run
from runner import processes
from runner.cluster import ClusterError

from .servers import PATIENCE

PAGE = Path("docs/operations/reverse-proxy.md")
# The name of the certificate's files on that page.
CERTIFICATE = "ops.example"
COMMANDS = {
    "nginx": ["nginx", "-e", "stderr", "-p", ".", "-c"],
    "haproxy": ["haproxy", "-db", "-f"],
}
# The manual's configuration of nginx belongs into the `http` block.
NGINX_MAIN = """daemon off; master_process off; pid nginx.pid; events {}
http {
    access_log access.log;
    client_body_temp_path temp; proxy_temp_path temp;
    fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
    %s
}
"""


async def start(
    name: str, host: str, machine: Machine, binary: str, cleanup: contextlib.AsyncExitStack
) -> Path:
    """Starts the proxy on a new machine, with a certificate for `host`. Returns its CA's file."""
    connect(machine)
    folder = machine.disk
    folder.mkdir()
    for arguments in ["authority"], ["node", CERTIFICATE, host]:
        check_output([binary, "cert", *arguments, "--dir", folder], stderr=STDOUT)

    configuration = PAGE.read_text().split(f"```{name}\n")[1].split("```")[0]
    if name == "nginx":
        configuration = NGINX_MAIN % configuration
    else:
        with (folder / f"{CERTIFICATE}.pem").open("a") as certificate:
            certificate.write((folder / f"{CERTIFICATE}.key").read_text())
    (folder / "proxy.conf").write_text(configuration)
    run("mount", "--bind", str(folder), f"/etc/{name}")

    with (folder / "proxy.log").open("wb") as log:
        streams = {"stdin": DEVNULL, "stdout": log, "stderr": log, "cwd": folder}
        command = machine.inside(*COMMANDS[name], "proxy.conf")
        process = await processes.spawn(command, {}, **streams)
    cleanup.push_async_callback(processes.kill, process)

    async with asyncio.timeout(PATIENCE):
        while process.returncode is None:
            with contextlib.suppress(ConnectionRefusedError):
                _, writer = await asyncio.open_connection(machine.host("clients"), 443)
                writer.close()
                return folder / "nodes-ca.pem"
            await asyncio.sleep(0.1)
    raise ClusterError(f"{name} has exited:\n{(folder / 'proxy.log').read_text()}")
