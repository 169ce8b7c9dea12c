"""An operator who rotates keys, and replaces agents. Requests must succeed meanwhile."""

from collections.abc import Iterator
from random import Random

from simulation.members import datacenter_of
from simulation.secured.deployment import DATACENTERS, SecuredDeployment, secured_of
from simulation.secured.observers import HandshakeObserver
from txconsul.testing.memory_agent import MemoryAgent

#: The limit for a rotation or a removal. It allows for the deadlines of phases that wait for a silent agent.
OPERATION_SECONDS = 240.0
#: The limit for an invited agent to work.
JOIN_SECONDS = 60.0
#: A removal must have reached all servers after so many seconds.
REFUSAL_SECONDS = 3.0
#: The share of rotations of gossip keys in which an agent is invited.
INVITATION_SHARE = 0.3
#: The share of rotations of a root that distrust the old ones, as the removal of a server does.
DISTRUST_SHARE = 0.4


def _keys_of(agent: MemoryAgent, *, wan: bool = False) -> frozenset[bytes]:
    pool = None if agent.agent is None else agent.agent.pools.wan if wan else agent.agent.pools.lan
    return frozenset(() if pool is None or pool.keyring is None else pool.keyring.keys)


class SecuredOperator:
    """Each operation returns when it has its effect at the usable agents."""

    def __init__(self, deployment: SecuredDeployment, handshakes: HandshakeObserver, rng: Random) -> None:
        self._deployment, self._handshakes, self._rng = deployment, handshakes, rng
        #: The gossip keys from before the last rotation of all datacenters.
        self._old_keys: set[bytes] = set()
        #: The removed agents that still run, with the gossip keys that they had.
        self._removed: dict[MemoryAgent, frozenset[bytes]] = {}

    def _any_agent(self, dc: str = "") -> MemoryAgent:
        return self._rng.choice([one for one in self._deployment.usable() if dc in ("", datacenter_of(one))])

    # ---- gossip keys ----

    def rotate_gossip_keys(self) -> None:
        """Rotate the keys of all pools, if the primary datacenter works."""
        deployment = self._deployment
        if DATACENTERS[0] not in deployment.working():
            return
        self.begin_key_rotation()
        if not deployment.absent and self._rng.random() < INVITATION_SHARE:
            deployment.advance(self._rng.uniform(0, 12))
            self.replace_client()
            self.begin_key_rotation()  # the removed agent may know the last key
        self.wait_for_keys()

    def begin_key_rotation(self) -> None:
        """Begin a rotation of the keys of all pools."""
        for agent in self._deployment.members:
            self._old_keys |= _keys_of(agent) | _keys_of(agent, wan=True)
        self._deployment.ask(self._any_agent(), "PUT", "/v1/operator/keyring/rotation")

    def wait_for_keys(self) -> None:
        """Require that each pool gets one key of its own, which is not an old one. Then stop the removed agents."""
        deployment = self._deployment
        deployment.eventually("gossip_keys_converge", OPERATION_SECONDS, lambda: next(self._key_problems(), ""))
        for agent, keys in self._removed.items():
            has_no_other = _keys_of(agent) | _keys_of(agent, wan=True) <= keys
            deployment.require("removed_agents_get_no_keys", has_no_other, f"{agent.name} has a new gossip key")
            agent.kill()
        self._removed.clear()

    def _key_problems(self) -> Iterator[str]:
        deployment = self._deployment
        if DATACENTERS[0] not in deployment.working():
            return
        pools: dict[str, frozenset[bytes]] = {}
        for agent in deployment.usable():
            rings = {datacenter_of(agent): _keys_of(agent)}
            for pool, keys in (rings | {"WAN": _keys_of(agent, wan=True)} if agent.is_server else rings).items():
                if len(keys) != 1 or keys & self._old_keys or pools.setdefault(pool, keys) != keys:
                    yield f"{agent.name} has {len(keys)} keys for {pool}, {len(keys & self._old_keys)} of them old"
        if len(set(pools.values())) < len(pools):
            yield "two pools have the same key"

    # ---- the authority ----

    def rotate_authority(self) -> None:
        """Rotate the root of one datacenter."""
        dc = self._rng.choice(self._deployment.working())
        roots = self._active_roots(dc)
        self.begin_root_rotation(dc)
        self._wait_for_root(dc, roots)

    def begin_root_rotation(self, dc: str) -> None:
        """Begin to rotate the root of one datacenter. In some rotations, the old roots are distrusted soon."""
        query = "?distrust" if self._rng.random() < DISTRUST_SHARE else ""
        self._deployment.ask(self._any_agent(dc), "PUT", f"/v1/operator/authority/rotate{query}")

    def _active_roots(self, dc: str) -> set[str]:
        agents = [secured_of(agent) for agent in self._deployment.usable() if datacenter_of(agent) == dc]
        return {secured.trust.roots[-1] for secured in agents if secured is not None}

    def _wait_for_root(self, dc: str, old: set[str]) -> None:
        self._deployment.eventually(
            "roots_converge",
            OPERATION_SECONDS,
            lambda: "an agent has the old root" * bool(self._active_roots(dc) & old),
        )

    # ---- agents ----

    def replace_client(self) -> None:
        """Remove a client agent, which keeps running, and invite another."""
        self._replace(self._rng.choice([agent for agent in self._deployment.members if not agent.is_server]))

    def replace_server(self) -> None:
        """Do that with one of several servers. Requests may fail until the new one works."""
        deployment = self._deployment
        servers = [agent for agent in deployment.members if agent.is_server]
        spare = [one for one in servers if sum(datacenter_of(one) == datacenter_of(other) for other in servers) > 1]
        if spare:
            deployment.steady = []
            self._replace(self._rng.choice(spare))

    def _replace(self, agent: MemoryAgent) -> None:
        deployment, dc = self._deployment, datacenter_of(agent)
        copy, roots = self._handshakes.copy(agent), self._active_roots(dc)
        deployment.members.remove(agent)
        deployment.steady = [other for other in deployment.steady if other is not agent]
        deployment.ask(self._any_agent(dc), "DELETE", f"/v1/operator/agent/{agent.name}")
        if agent.is_server:
            self._wait_for_root(dc, roots)
            deployment.eventually("removals_end", OPERATION_SECONDS, lambda: self._removal_problem(dc))
        deployment.advance(REFUSAL_SECONDS)
        self._removed[agent] = _keys_of(agent) | _keys_of(agent, wan=True)
        self._handshakes.refuse(copy)
        self._handshakes.present_copies()
        role = "server" if agent.is_server else "client"
        invitation = deployment.ask(self._any_agent(dc), "PUT", "/v1/invitation", {"Role": role})["Invitation"]
        new = deployment.cluster.add(server=agent.is_server, datacenter=dc)
        new.invitation, new.wall_offset = invitation, deployment.skipped
        new.start()
        deployment.members.append(new)
        deployment.eventually("invited_agents_work", JOIN_SECONDS, deployment.problem)
        deployment.steady = deployment.usable()

    def _removal_problem(self, dc: str) -> str:
        if problem := self._deployment.problem():
            return problem
        status = self._deployment.ask(self._any_agent(dc), "GET", "/v1/operator/authority")
        unfinished = [name for name in ("Removing", "Distrusting", "UnconfirmedDatacenters") if status[name]]
        return ", ".join(f"{name} is {status[name]}" for name in unfinished)
