"""Registers an instance, and finds it through a resolver."""

from coracle_client import Coracle

with Coracle() as c:
    # docs:begin
    web = c.service("web")
    # The instance is renewed in the background, and registered again if it expires.
    with web.register(id="web-1", address="10.0.0.7", port=8080), web.resolver() as resolver:
        instance = resolver.pick()  # From a local copy that outlasts a cluster outage.
        print(f"call http://{instance.address}:{instance.port}")
    # docs:end

    assert instance.id == "web-1"
    assert web.instances() == []
