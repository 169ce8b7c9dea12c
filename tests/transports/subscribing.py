"""A check that subscriptions cross a link between datacenters."""

from txconsul.agent.cache.streaming.remote_streams import RemoteStreams
from txconsul.testing import MemoryAgent, MemoryCluster


def assert_subscribes(cluster: MemoryCluster, server: MemoryAgent, datacenter: str, token: str = "") -> None:
    """Check that a server's watch gets a change in another datacenter, and that its subscription has lasted."""
    headers, path = {"X-Consul-Token": token}, f"/v1/health/service/far?dc={datacenter}"
    index = server.ask("GET", path, headers=headers).headers["x-consul-index"]
    waiting = server.request("GET", f"{path}&index={index}", headers=headers)
    cluster.advance(1)
    instance = {"Datacenter": datacenter, "Node": "far", "Address": "10.8.0.1", "Service": {"Service": "far"}}
    server.ask("PUT", "/v1/catalog/register", instance, headers)
    assert len(cluster.result(waiting, 1).json()) == 1
    assert server.agent is not None
    assert [len(streams) for streams in server.agent.delegate if isinstance(streams, RemoteStreams)] == [1]
