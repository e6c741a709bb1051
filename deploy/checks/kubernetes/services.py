"""Emulates kube-proxy with nftables, cluster DNS with a cache, and a sidecar with HAProxy."""

import socket
import struct
import subprocess
import threading
import time
from pathlib import Path

from engine import GATEWAY, Network, run

from .control_plane import SERVICES, ControlPlane

# The usual setting of CoreDNS, which also applies to names that do not exist.
CACHE_SECONDS = 30


class Services:
    """Routes and resolves Services according to their EndpointSlices."""

    def __init__(self, api: ControlPlane) -> None:
        self.api, self.rules = api, ""
        self.names: dict[str, list[str]] = {}
        # This setting belongs to the network namespace.
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        threading.Thread(target=self.serve_dns, daemon=True).start()

    def sync(self) -> None:
        slices = self.api.items("/apis/discovery.k8s.io/v1/endpointslices")
        names, rules = {}, ""
        for service in self.api.items("services"):
            name, namespace = service["metadata"]["name"], service["metadata"]["namespace"]
            host, address = f"{name}.{namespace}.svc.cluster.local", service["spec"]["clusterIP"]
            ready = [
                (it["addresses"][0], it.get("hostname"), part["ports"])
                for part in slices
                if part["metadata"]["namespace"] == namespace
                and part["metadata"]["labels"]["kubernetes.io/service-name"] == name
                for it in part["endpoints"] or []
                if it["conditions"]["ready"]
            ]
            if address == "None":
                names[host] = [ip for ip, _, _ in ready]
                names |= {f"{pod}.{host}": [ip] for ip, pod, _ in ready}
                continue
            names[host] = [address]
            pods = ", ".join(f"{index}: {ip}" for index, (ip, _, _) in enumerate(ready))
            for port in service["spec"]["ports"]:
                targets = [
                    it for _, _, ports in ready for it in ports if it["name"] == port["name"]
                ]
                if targets:
                    rules += f"ip daddr {address} {port['protocol'].lower()} dport {port['port']} "
                    rules += f"dnat to numgen random mod {len(ready)} map {{{pods}}}"
                    rules += f" : {targets[0]['port']};"
        self.names = names
        rules = f"""flush ruleset; table ip services {{
            chain pods {{ type nat hook prerouting priority -100; {rules} }}
            chain host {{ type nat hook output priority -100; {rules} }}
            chain replies {{ type nat hook postrouting priority 100; ct status dnat masquerade; }}
            chain empty {{ type filter hook forward priority 0; ip daddr {SERVICES} reject; }}
        }}\n"""
        if rules != self.rules:
            run("nft", "-f", "-", stdin=rules)
            self.rules = rules

    def serve_dns(self) -> None:
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind((GATEWAY, 53))
        cache: dict[str, tuple[float, list[str]]] = {}
        while True:
            query, client = server.recvfrom(512)
            labels, end = [], 12
            while length := query[end]:
                labels.append(query[end + 1 : end + 1 + length].decode())
                end += 1 + length
            name = ".".join(labels)
            if name not in cache or cache[name][0] < time.monotonic():
                cache[name] = (time.monotonic() + CACHE_SECONDS, self.names.get(name, []))
            found = cache[name][1]
            addresses = found if query[end + 1 : end + 3] == b"\0\1" else []
            header = struct.pack("!5H", 0x8580 if found else 0x8583, 1, len(addresses), 0, 0)
            record = struct.pack("!3HIH", 0xC00C, 1, 1, CACHE_SECONDS, 4)
            records = b"".join(record + socket.inet_aton(it) for it in addresses)
            server.sendto(query[:2] + header + query[12 : end + 5] + records, client)


def start_sidecar(network: Network, folder: Path) -> subprocess.Popen[bytes]:
    """Intercept a pod's ports: every connection is accepted, and forwarded from loopback."""
    config, rules = "global\n maxconn 500\n nbthread 1\n", ""
    config += "defaults\n retries 0\n timeout connect 5s\n timeout client 1h\n timeout server 1h\n"
    for port in (7070, 7071):
        config += f"listen {port}\n bind :1{port}\n"
        config += f" server pod {network.address}:{port} source 127.0.0.6\n"
        rules += f"tcp dport {port} redirect to :1{port};"
    (folder / "haproxy.cfg").write_text(config)
    chain = f"chain inbound {{ type nat hook prerouting priority -100; {rules} }}"
    run(*network.enter, "nft", f"table ip sidecar {{ {chain}; }}")
    return subprocess.Popen([*network.enter, "haproxy", "-db", "-f", folder / "haproxy.cfg"])
