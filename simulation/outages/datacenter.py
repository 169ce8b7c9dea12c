"""A simulated datacenter with one client agent: its settings, its data, and what an operator does to the servers."""

from collections.abc import Callable
from random import Random
from uuid import UUID

from twisted.internet.error import ConnectError

from simulation.agents import TOKEN
from simulation.agents_tls import present_offset, tls_configuration
from simulation.invariants import InvariantViolated
from simulation.outages.authority import SimulatedCAService
from simulation.outages.envoy import GRPC_PORT
from txconsul.connect.ca import signing
from txconsul.errors import TxconsulError
from txconsul.net.http_client.http1 import Response
from txconsul.testing.cache_disk import CacheDisk
from txconsul.testing.memory_agent import BEGAN_UTC, Body, MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

HOUR = 3600.0
#: For each choice of a seed, its values and their weights.
CHOICES: dict[str, dict[object, float]] = {
    "servers": {1: 3, 3: 1},
    "acls": {True: 3, False: 1},
    "auto_encrypt": {True: 1, False: 1},
    "gateway": {True: 1, False: 3},
    "dns_cache": {True: 9, False: 1},
    "down_policy": {"extend-cache": 6, "async-cache": 3, "deny": 1},
    "token_ttl": {3: 3, 30: 1},
    "token_expires": {True: 1, False: 2},
    "max_age": {72 * HOUR: 5, 2 * HOUR: 2, 200 * HOUR: 2, 40.0: 1},
}
#: The lifetimes of leaf certificates, and of a token that expires.
LEAF_SECONDS, TOKEN_SECONDS = 72 * HOUR, 20 * HOUR
#: C{db} has intentions, C{web} has the upstream C{api}, and C{mailer} loses its token or its registration.
SERVICES = ("db", "web", "mailer")
#: The secrets of their tokens, and of the one for DNS.
SECRETS = {name: str(UUID(int=0xA11CE << 100 | number, version=4)) for number, name in enumerate((*SERVICES, "dns"))}
#: The tokens that may expire.
EXPIRING = ("mailer", "dns")
#: The secret of C{job}, an application that registers itself.
JOB_SECRET = "6b1f0d3e-2c57-4a98-8e40-91d7c5a3f2b8"
RECOVERY_TOKEN = "3f0c1b52-7a44-4c0e-b6d1-5e2f8a9c7d10"
#: The caller of C{db} that is never denied.
FRIEND = "friend"
#: How long an operator repeats a request.
_OPERATOR_SECONDS = 60.0
_READ_ALL = 'service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }'


def choose(rng: Random, weights: dict[str, float]) -> str:
    """One of the keys."""
    return rng.choices([*weights], [*weights.values()])[0]


class OutageDatacenter:
    """
    @ivar client: the client agent.
    @ivar proxies: the IDs of the proxies that it should have, by service.
    @ivar generation: 1 for the first cluster, and one more for each that has replaced it.
    @ivar allowed: the services that may call C{db}. C{denied} are those that no longer may, which is final.
    @ivar revoked: the keys of L{SECRETS} whose tokens have lost their permissions, which is final too.
    @ivar instances: the addresses of C{api}. Their third number is the generation.
    @ivar token_end: the time of day at which the tokens of L{EXPIRING} expire.
    """

    def __init__(self, seed: int, servers: int | None, trace: Callable[[str], None]) -> None:
        rng = self._rng = Random(f"outage datacenter {seed}")
        self._trace = trace
        self._choices = {name: rng.choices([*values], [*values.values()])[0] for name, values in CHOICES.items()}
        self.has_acls, self.has_auto_encrypt, self.has_dns_cache = (
            bool(self._choices[name]) for name in ("acls", "auto_encrypt", "dns_cache")
        )
        self.token_ttl, self.max_age = (float(str(self._choices[name])) for name in ("token_ttl", "max_age"))
        self.extends_tokens = not self.has_acls or self._choices["down_policy"] != "deny"
        servers = servers or int(str(self._choices["servers"]))
        self.cluster = MemoryCluster(servers, 1, seed=seed, plugins=[SimulatedCAService()])
        self.clock = self.cluster.clock
        (self.client,) = self.cluster.clients
        self.disk = self.client.cache_disk = CacheDisk(rng.choice((0.002, 0.02, 0.1)))
        self.proxies = {name: f"{name}-sidecar-proxy" for name in SERVICES}
        if self._choices["gateway"]:
            self.proxies["db"] = "gate"
        self.generation = 0
        self.allowed: set[str] = set()
        self.denied: set[str] = set()
        self.revoked: set[str] = set()
        self.instances: list[str] = []
        self.trust_domain = ""
        self.token_end = float("inf")
        self._added = 0
        self._ids: dict[str, tuple[str, str]] = {}
        # OpenSSL verifies certificates with the real time, at which those that servers issue must be valid already.
        self.true_offset = present_offset() if self.has_auto_encrypt else 0.0
        for agent in self.cluster.agents.values():
            self._configure(agent)
        self.configure_services()

    def __str__(self) -> str:
        return ", ".join(f"{name}={value}" for name, value in self._choices.items() if name != "servers")

    def time_of_day(self, agent: MemoryAgent) -> float:
        """What an agent's clock shows, in seconds since 1970."""
        return BEGAN_UTC + self.clock.now + agent.wall_offset

    # ---- the configuration ----

    def _configure(self, agent: MemoryAgent) -> None:
        keys = agent.configuration
        agent.wall_offset = self.true_offset
        keys |= {"performance": {"raft_multiplier": 1}, "connect": {"enabled": True}}
        if self.has_acls:
            tokens = {"agent": TOKEN, "agent_recovery": RECOVERY_TOKEN}
            tokens |= {"initial_management": TOKEN} if agent.is_server else {"dns": SECRETS["dns"]}
            lifetimes = dict.fromkeys(("token_ttl", "policy_ttl"), f"{self.token_ttl}s")
            keys["acl"] = {"enabled": True, "default_policy": "deny", "down_policy": self._choices["down_policy"]}
            keys["acl"] |= {"tokens": tokens, **lifetimes}
        if self.has_auto_encrypt:
            tls = tls_configuration(["dc1"])["tls"]
            assert isinstance(tls, dict)
            without_certificate = {key: tls["internal_rpc"][key] for key in ("ca_file", "verify_outgoing")}
            keys["tls"] = tls if agent.is_server else {"internal_rpc": without_certificate}
            keys["auto_encrypt"] = {"allow_tls" if agent.is_server else "tls": True}
        if not agent.is_server:
            keys |= {"ports": {"dns": 8600, "grpc": GRPC_PORT}, "dns_config": {"use_cache": self.has_dns_cache}}
            keys["telemetry"] = {"prometheus_retention_time": "1m"}
            keys["cache"] = {} if self.max_age == 72 * HOUR else {"persist_max_age": f"{self.max_age}s"}

    def configure_services(self) -> None:
        """Write the services of L{proxies} into the client agent's configuration."""
        services = []
        for number, (name, proxy) in enumerate(self.proxies.items()):
            upstreams = [{"destination_name": "api", "local_bind_port": 9000}] if name == "web" else []
            sidecar = {"port": 21000 + number, "proxy": {"upstreams": upstreams}}
            service: dict[str, object] = {"name": name, "port": 80 + number, "connect": {"sidecar_service": sidecar}}
            if proxy == "gate":
                service = {"name": proxy, "kind": "terminating-gateway", "port": 8443}
            services.append({**service, "token": SECRETS[name]} if self.has_acls else service)
        self.client.configuration["services"] = services

    # ---- the servers ----

    def request(self, method: str, target: str, body: Body = b"") -> Response:
        """Send a request to the leader, until it succeeds."""
        deadline, problem = self.clock.now + _OPERATOR_SECONDS, "no leader"
        while self.clock.now < deadline:
            if (leader := self.cluster.leader()) is not None:
                try:
                    response = leader.ask(method, target, body, {"X-Consul-Token": TOKEN})
                    if response.status == 200:
                        return response
                    problem = response.text
                except (ConnectError, TxconsulError) as error:
                    problem = str(error)
            self.cluster.advance(0.1)
        raise InvariantViolated("operator_succeeds", f"{method} {target}: {problem}")

    def start_cluster(self) -> None:
        """Start servers with empty disks, and write the data. Its tokens have the same secrets as earlier ones."""
        self.generation += 1
        for server in self.cluster.servers:
            server.kill()
            server.rebuild(str(UUID(bytes=self._rng.randbytes(16), version=4)))
        for server in self.cluster.servers:
            server.start()
        for name in SECRETS if self.has_acls else ():
            if name not in self.revoked:
                self._create_token(name)
        self.denied |= self.allowed - {FRIEND}
        self.allowed = {FRIEND, *(f"caller{self.generation}{letter}" for letter in "abcde")}
        self._write_intentions()
        self.instances = []
        self.change_instances()
        for name in ("db", f"only{self.generation}"):
            service = {"Service": name, "Port": 5432}
            self.request("PUT", "/v1/catalog/register", {"Node": "far", "Address": "198.51.100.1", "Service": service})
        self.request("PUT", "/v1/config", {"Kind": "terminating-gateway", "Name": "gate", "Services": [{"Name": "db"}]})
        self.request("GET", "/v1/agent/connect/ca/leaf/first")
        self.trust_domain = self.request("GET", "/v1/connect/ca/roots").json()["TrustDomain"]

    def restart_servers(self) -> None:
        """Start the servers that are down. They join the client agent, as real ones do by their gossip snapshot."""
        for server in self.cluster.servers:
            if not server.is_up:
                server.configuration["retry_join"] = [name for name in self.cluster.agents if name != server.name]
                server.start()

    def set_signing(self, *, works: bool) -> None:
        """Let the certificate authority sign, or use up its rate limit for a quarter of an hour."""
        self._configure_authority(CSRMaxPerSecond=50 if works else 0.001)
        self._added += 1
        self.request("GET", f"/v1/agent/connect/ca/leaf/last{self._added}")

    def change_root(self, *, is_external: bool) -> None:
        """Give the certificate authority a new root: of the built-in provider, or with an intermediate certificate."""
        self._trace("the authority gets a new root")
        self._added += 1
        if is_external:
            self._configure_authority(SimulatedCAService.name, Root=f"r{self._added}", Intermediate=f"i{self._added}")
        else:
            self._configure_authority("consul", PrivateKey=signing.new_key("ec", 256, self._rng.randbytes)[1])

    def change_intermediate(self) -> None:
        """Give the external certificate authority a new intermediate certificate."""
        self._trace("the authority gets a new intermediate certificate")
        self._added += 1
        self._configure_authority(Intermediate=f"i{self._added}")

    def _configure_authority(self, provider: str = "", **settings: object) -> None:
        """Change some settings of the certificate authority. With a provider, replace all of them."""
        if not provider:
            present = self.request("GET", "/v1/connect/ca/configuration").json()
            provider, settings = present["Provider"], present["Config"] | settings
        self.request("PUT", "/v1/connect/ca/configuration", {"Provider": provider, "Config": settings})

    # ---- the data ----

    def _create_token(self, name: str) -> None:
        written = {"dns": (), "db": ("db", self.proxies["db"])}.get(name, (name, f"{name}-sidecar-proxy"))
        rules = " ".join([_READ_ALL, *(f'service "{service}" {{ policy = "write" }}' for service in written)])
        policy = self.request("PUT", "/v1/acl/policy", {"Name": name, "Rules": rules}).json()["ID"]
        token: dict[str, object] = {"SecretID": SECRETS[name], "Policies": [{"ID": policy}]}
        expires = name in EXPIRING and self._choices["token_expires"]
        if expires:
            token["ExpirationTTL"] = f"{TOKEN_SECONDS}s"
        self._ids[name] = self.request("PUT", "/v1/acl/token", token).json()["AccessorID"], policy
        if expires:
            self.token_end = self.time_of_day(self.cluster.servers[0]) + TOKEN_SECONDS

    def create_job_token(self) -> None:
        """Create the token with L{JOB_SECRET}."""
        self.request("PUT", "/v1/acl/token", {"SecretID": JOB_SECRET, "ServiceIdentities": [{"ServiceName": "job"}]})

    def _write_intentions(self) -> None:
        sources = [{"Name": name, "Action": "allow"} for name in sorted(self.allowed)]
        sources += [{"Name": name, "Action": "deny"} for name in sorted(self.denied)]
        self.request("PUT", "/v1/config", {"Kind": "service-intentions", "Name": "db", "Sources": sources})

    def deny(self) -> None:
        """Deny one more caller of C{db}, and allow a new one."""
        caller = self._rng.choice(sorted(self.allowed - {FRIEND}))
        self._trace(f"{caller} is denied")
        self._added += 1
        self.allowed = self.allowed - {caller} | {f"caller{self.generation}n{self._added}"}
        self.denied.add(caller)
        self._write_intentions()

    def revoke(self) -> None:
        """Take the permissions from a token, in one of four ways. If there is none, deny a caller."""
        name = "mailer" if self._rng.random() < 0.75 else "dns"
        if not self.has_acls or name in self.revoked or (name == "mailer" and name not in self.proxies):
            self.deny()
            return
        token, policy = self._ids[name]
        ways: list[tuple[str, str, Body]] = [
            ("DELETE", f"/v1/acl/token/{token}", b""),
            ("PUT", f"/v1/acl/token/{token}", {"Policies": []}),
            ("DELETE", f"/v1/acl/policy/{policy}", b""),
            ("PUT", f"/v1/acl/policy/{policy}", {"Name": name, "Rules": ""}),
        ]
        method, target, body = self._rng.choice(ways)
        self._trace(f"the token of {name} is revoked by {method} {target}")
        self.revoked.add(name)
        self.request(method, target, body)

    def change_instances(self) -> None:
        """Add an instance of C{api}, and remove the oldest of more than two."""
        self._added += 1
        address = f"192.0.{self.generation}.{self._added}"
        self._trace(f"api gets the instance {address}")
        service = {"Service": "api", "Port": 81, "Connect": {"Native": True}}
        self.request("PUT", "/v1/catalog/register", {"Node": f"n{self._added}", "Address": address, "Service": service})
        self.instances.append(address)
        if len(self.instances) > 2:
            self.request("PUT", "/v1/catalog/deregister", {"Node": "n" + self.instances.pop(0).rpartition(".")[2]})
