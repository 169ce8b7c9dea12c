"""
What a secured agent does before its parts are made: it reads its file, makes a new cluster, or redeems its invitation.

Each step can be repeated after a crash. The key is stored first, and the servers accept the same key again.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Mapping
from itertools import count

import msgspec
from msgspec.structs import replace
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.environment import Environment
from txconsul.agent.links import make_links
from txconsul.agent.secure.agent_file import AgentFile, CannotSetUp, read_agent_file
from txconsul.agent.secure.given_invitation import check_invitation, datacenters_of, read_invitation
from txconsul.agent.secure.identity import check_identity
from txconsul.agent.secure.running_servers import find_secured_servers
from txconsul.agent.secure.secured_agent import SecuredAgent
from txconsul.agent.secure.server_calls import SetupCalls, configured_servers, wan_gossip_addresses
from txconsul.agent.server.stores import Stores
from txconsul.basics.backoff import Backoff
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.datacenter_validation import validate_with_learned_names
from txconsul.configuration.dial_out import dial_out_to_remember
from txconsul.configuration.own_files import DIAL_OUT_FILE, FOUND_SERVERS_FILE, SECURED_AGENT_FILE
from txconsul.connect.ca.agents_authority import credentials_for, new_founding, new_private_key
from txconsul.connect.ca.known_datacenters import as_secondary
from txconsul.errors import DiskFailed, DiskFull, TxconsulError
from txconsul.interfaces import INetwork, ISinglePortNetwork
from txconsul.metrics.metrics import Metrics
from txconsul.providers.network_services import NetworkServices
from txconsul.records.secure.cluster import CLIENT, DATACENTER, SERVER, Founding, ServerCopy, encode
from txconsul.records.secure.invitation import Invitation, node_name_problem
from txconsul.records.secure.setup import REDEEM, SetupRefused, SetupRequest, SetupResponse
from txconsul.remedies import invitations
from txconsul.rpc.setup.client import ExpectedServer

#: Between two rounds over the servers of an invitation.
RETRY = Backoff(0.5, 15.0, jitter=0.3)
#: Files of an agent that was in a cluster, besides Raft's.
_OTHER_CLUSTER_FILES = ("serf/local.snapshot", "serf/local.keyring", "auto-config.json", "acl-tokens.json")

_log = Logger("txconsul.agent")


class SecuredStart:
    """
    Gets a secured agent's credentials before the rest of the agent is created. It implements
    L{Preparation<txconsul.agent.lifecycle.pending_agent.Preparation>}.
    """

    subject = "its invitation to be accepted"
    received = None

    def __init__(
        self, configuration: AgentConfiguration, stores: Stores, network: INetwork, environment: Environment
    ) -> None:
        """Keep what the start of a secured agent needs. Nothing is read or sent before L{run}."""
        self._configuration = configuration
        self._stores = stores
        self._network = network
        self.services = NetworkServices(network.clock)
        self._environment = environment
        self._path = os.path.join(configuration.data_dir, SECURED_AGENT_FILE)
        self.settings: Mapping[str, object] = {}
        self.secured: SecuredAgent | None = None

    async def run(
        self, read: Callable[[], Awaitable[AgentConfiguration]], is_running: Callable[[], bool]
    ) -> AgentConfiguration:
        """
        Load a secured agent's credentials at its start, and return its configuration, completed with the datacenter,
        primary datacenter and domain that the credentials name.

        At its first start the agent has no credentials. It gets them by presenting its invitation to a server, or by
        creating a new cluster.

        @param read: a function that reads the configuration again, and adds the values in C{self.settings}.
        @raise TxconsulError: the agent cannot start.
        """
        stores = self._stores
        file = await stores.files.run(read_agent_file, stores.named_files, self._configuration.data_dir)
        is_new = file is None or file.credentials is None
        if file is None or is_new:
            file = await self._set_up(file)
        check_identity(file, self._configuration, stores.node_id)
        credentials = file.credentials
        assert credentials is not None
        self.settings = {
            "datacenter": credentials.authority.datacenter,
            "primary_datacenter": credentials.primary_datacenter,
            "domain": f"{credentials.domain}.",
        }
        configuration = await read()
        file = replace(file, credentials=replace(credentials, primary_datacenter=configuration.primary_datacenter))
        self.secured = SecuredAgent(file, configuration, stores, self._environment, is_new=is_new)
        try:
            await self.secured.store()
        except DiskFull, DiskFailed:
            if is_new:  # otherwise the renewal tries again, and reports it
                raise
        try:
            await stores.files.run(self._remember_dial_out, configuration)
        except (DiskFull, DiskFailed) as error:
            _log.warn("Cannot store the setting dial_out, so the next start needs it again: {error}", error=error)
        return configuration

    def _remember_dial_out(self, configuration: AgentConfiguration) -> None:
        """Store C{dial_out} and C{retry_join_wan} if they have changed. This blocks."""
        files, data = self._stores.named_files, msgspec.json.encode(dial_out_to_remember(configuration))
        if data != (files.read(DIAL_OUT_FILE) or b"{}"):
            files.write(DIAL_OUT_FILE, data)

    async def flush(self) -> None:
        """
        Wait until all pending changes of C{secure/agent.json}, the file with the agent's credentials, are finished.
        """
        if self.secured is not None:
            await self.secured.flush()

    @property
    def _role(self) -> str:
        return SERVER if self._configuration.server else CLIENT

    # ---- the first start ----

    async def _set_up(self, file: AgentFile | None) -> AgentFile:
        """Return a file with credentials. @param file: with the key of an earlier attempt."""
        configuration, stores, environment = self._configuration, self._stores, self._environment
        invitation = await stores.configuration.run(
            lambda: read_invitation(configuration, environment.environment, may_be_pipe=True)
        )
        if problem := node_name_problem(configuration.node_name):
            raise CannotSetUp(f"{problem}. Set another with -node")
        if invitation is not None:
            check_invitation(invitation, configuration)
            with configuration.references.explaining_errors():  # before it is used up; a pipe was not read earlier
                validate_with_learned_names(configuration, datacenters_of(invitation))
        elif file is not None:
            raise CannotSetUp(
                "this agent was started with an invitation, and is not yet admitted: give one with -invitation-file."
                f" To start otherwise, delete {self._path}"
            )
        if file is None:
            await self._refuse_other_cluster()
            file = AgentFile(private_key=new_private_key(environment.random.randbytes))
        named = replace(file, node_name=configuration.node_name, node_id=stores.node_id)
        if invitation is None:
            await self._refuse_second_cluster(named)
            return self._found(named)
        if invitation.role == DATACENTER:
            return await self._found_secondary(named, invitation)
        await self._store(file)
        return await self._join(replace(named, founding=None, invitation_addresses=invitation.addresses), invitation)

    async def _store(self, file: AgentFile) -> None:
        await self._stores.files.run(self._stores.named_files.write, SECURED_AGENT_FILE, encode(file))

    async def _refuse_other_cluster(self) -> None:
        stores = self._stores
        has_files = await stores.files.run(lambda: any(map(stores.named_files.read, _OTHER_CLUSTER_FILES)))
        if has_files or stores.log.last or stores.snapshots.list():
            raise CannotSetUp(
                f"the data directory {self._configuration.data_dir} has the data of a cluster that was made otherwise:"
                f" there is no {SECURED_AGENT_FILE} in it. A cluster cannot be secured in place. Use an empty data"
                " directory, or start without -secure and without an invitation"
            )

    async def _refuse_second_cluster(self, file: AgentFile) -> None:
        """
        Check that founding would not create a second cluster.

        @raise CannotSetUp: a secured server runs at a host of C{retry_join}, or did so at an earlier start. A service
            manager repeats the start, perhaps while those servers are down.
        """
        configuration, stores = self._configuration, self._stores
        found = await stores.files.run(stores.named_files.read, FOUND_SERVERS_FILE)
        if found is None and (servers := await self._find_running_servers(file)):
            found = ", ".join(servers).encode()
            await stores.files.run(stores.named_files.write, FOUND_SERVERS_FILE, found)
        if found is not None:
            path = os.path.join(configuration.data_dir, FOUND_SERVERS_FILE)
            raise CannotSetUp(
                "this server has -secure and no data, so it would found a second cluster: retry_join has led to a"
                f" secured server at {found.decode(errors='replace')}."
                f" {invitations.join_or_stop_servers(file.node_name, path)}"
            )

    async def _find_running_servers(self, file: AgentFile) -> list[str]:
        """Return the addresses of the secured servers at the hosts of C{retry_join}."""
        configuration, network = self._configuration, self._network
        if not configuration.retry_join:
            return []
        tls = InternalTLS(configuration)
        link = make_links(configuration, network, tls, Metrics(), services=self.services).rpc
        await self.services.start(link)
        calls = SetupCalls(link, file.private_key, configuration, self._environment, tls)
        return await find_secured_servers(configuration, network, calls)

    def _new_founding(self, file: AgentFile, datacenter: str, domain: str) -> Founding:
        now, entropy = self._environment.now_utc(), self._environment.random.randbytes
        return new_founding(datacenter, domain, file.node_name, file.node_id, file.private_key, now, entropy)

    def _found(self, file: AgentFile) -> AgentFile:
        configuration = self._configuration
        founding = self._new_founding(file, configuration.datacenter, configuration.domain.lower())
        _log.info("Making a secured cluster: datacenter={datacenter}", datacenter=configuration.datacenter)
        if configuration.retry_join:
            _log.warn(
                "This server has no invitation, so it founds a new cluster, and retry_join cannot join another one."
                " That is right only for the first server. {steps}",
                steps=invitations.join_as_second_founder(),
            )
        return replace(with_founding(file, founding, configuration.datacenter), is_founder=True)

    async def _found_secondary(self, file: AgentFile, invitation: Invitation) -> AgentFile:
        """Make and store the authority of a new datacenter, and send it to the primary with the invitation."""
        name = invitation.new_datacenter
        founding = self._new_founding(file, name, invitation.domain)
        if file.founding is not None and file.founding.cluster.authority.datacenter == name:
            founding = replace(founding, cluster=file.founding.cluster)  # the primary may have it already
        await self._store(AgentFile(private_key=file.private_key, founding=founding))
        authority = founding.cluster.authority
        request = SetupRequest(
            kind=REDEEM, role=DATACENTER, datacenter=name, secret=invitation.secret, authority=authority
        )
        report = (await self._redeem(file, invitation, request)).report
        if report is None:
            raise CannotSetUp("the server's response to the invitation has no report of its datacenter")
        file = replace(file, invitation_root=invitation.fingerprint)
        file = with_founding(file, as_secondary(founding, report), invitation.datacenter)
        await self._store(file)
        _log.info(
            "The invitation was accepted. It is not needed again. Making a secondary datacenter: datacenter={name}"
            " primary={primary}",
            name=name,
            primary=invitation.datacenter,
        )
        return file

    async def _join(self, file: AgentFile, invitation: Invitation) -> AgentFile:
        request = SetupRequest(
            kind=REDEEM,
            node_name=file.node_name,
            node_id=file.node_id,
            role=self._role,
            datacenter=invitation.datacenter,
            secret=invitation.secret,
        )
        response = await self._redeem(file, invitation, request)
        if response.credentials is None:
            raise CannotSetUp("the server's response to the invitation has no credentials")
        file = replace(file, credentials=response.credentials)
        await self._store(file)
        _log.info("The invitation was accepted. It is not needed again: datacenter={dc}", dc=invitation.datacenter)
        return file

    async def _redeem(self, file: AgentFile, invitation: Invitation, request: SetupRequest) -> SetupResponse:
        """Present the invitation to the servers until one has decided. @raise CannotSetUp: a server has refused it."""
        configuration, network = self._configuration, self._network
        tls = InternalTLS(configuration)
        links = make_links(configuration, network, tls, Metrics(), services=self.services)
        link = links.wan_calls if invitation.new_datacenter else links.rpc
        await self.services.start(link)
        calls = SetupCalls(link, file.private_key, configuration, self._environment, tls)
        expected, rng = (
            ExpectedServer(invitation.server_name, {invitation.fingerprint}),
            self._environment.fork_random(),
        )
        _log.info("Redeeming the invitation: servers={servers}", servers=", ".join(invitation.addresses))
        for attempt in count(1):
            addresses = rng.sample(invitation.addresses, len(invitation.addresses))
            if attempt > 1:
                addresses += await configured_servers(configuration, network, addresses)
                if invitation.new_datacenter and ISinglePortNetwork.providedBy(links.wan_gossip):
                    addresses += await wan_gossip_addresses(configuration, network, invitation.addresses)
            try:
                return await calls.first_response(addresses, request, expected, trusts_refusals=True)
            except TxconsulError as error:
                if isinstance(error, SetupRefused) and error.is_final:
                    raise CannotSetUp(f"the invitation is refused: {error}") from None
                seconds = RETRY.pause(attempt, rng)
                _log.warn(
                    "No server has accepted the invitation yet: attempt={attempt} next_in={seconds:.1f}s: {error}",
                    attempt=attempt,
                    seconds=seconds,
                    error=error,
                )
            await deferLater(network.clock, seconds)
        raise AssertionError("unreachable")


def with_founding(file: AgentFile, founding: Founding, primary_datacenter: str) -> AgentFile:
    """
    Return C{file}, the content of C{secure/agent.json}, filled in for the first server of a new datacenter.

    The server's credentials in the result have no certificate yet; L{SecuredAgent} signs it later.

    @param founding: the newly generated certificate authority and tokens. The result contains them, and the fields
        C{credentials} and C{server_copy} are derived from them.
    """
    cluster = founding.cluster
    credentials = credentials_for(cluster, SERVER, "", primary_datacenter, founding.agent_token, founding.dns_token, ())
    copy = ServerCopy(cluster=cluster, servers=(founding.agent,))
    return replace(file, founding=founding, credentials=credentials, server_copy=copy)
