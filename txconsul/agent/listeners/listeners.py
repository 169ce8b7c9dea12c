"""The agent's listeners for HTTP, HTTPS, DNS, and Envoy's gRPC."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IAddress
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.ssl import CertificateOptions
from twisted.internet.task import deferLater
from twisted.logger import Logger, LogLevel
from twisted.python.failure import Failure

from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.environment import Environment
from txconsul.agent.listeners import reloaded_parts
from txconsul.agent.listeners.audit_log import Auditing
from txconsul.agent.listeners.dns import dns_server, reloadable_dns
from txconsul.agent.listeners.grpc_tls import GRPCTLSPort
from txconsul.agent.listeners.http import ui_url
from txconsul.agent.listeners.https import (
    PLAIN_RESPONSE,
    HTTPSOptions,
    ListenerCertificates,
    certificates_of,
    serves_envoys,
)
from txconsul.agent.listeners.limited_network import LimitedNetwork
from txconsul.agent.listeners.ports import Ports
from txconsul.agent.logs.formatting import LEVELS
from txconsul.agent.logs.streams import LogStreams
from txconsul.agent.reloadable import Change, Part, at_once
from txconsul.api.dns.catalog_lookups import IDoor
from txconsul.api.dns.server import DNSServer
from txconsul.api.http.body_limits import Bodies, SpoolFile
from txconsul.api.http.client_request_counts import RequestCounting
from txconsul.api.http.large_bodies import authorize_archive
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.request_log import RequestLog
from txconsul.configuration.addresses import wildcard_last
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.listen_addresses import datagram_addresses
from txconsul.configuration.sections.agent import HTTP
from txconsul.errors import Unavailable
from txconsul.interfaces import INetwork
from txconsul.metrics.jobs import Job
from txconsul.metrics.metrics import Metrics
from txconsul.net.http_server.connection_time_limits import TimeLimits
from txconsul.net.http_server.server import Application, HTTPFactory
from txconsul.net.tls.contexts import RenewableOptions, wrap
from txconsul.records.operator import entrances
from txconsul.records.operator.doctor import RequestCounts
from txconsul.system.process.own_process import CannotStart
from txconsul.system.scheduling.load_meter import Load

if TYPE_CHECKING:
    from txconsul.agent.certificates.server_certificate import ServerCertificateRenewal
    from txconsul.door.server_context import ServerContext
    from txconsul.net.grpc.server import GRPCServer

#: Seconds for pending responses when the agent stops.
STOP_SECONDS = 5.0
#: How many clients can have requests counted at the same time.
COUNTINGS_MAX = 16


class Listeners:
    """
    The listeners of one agent. They are opened when the agent is ready, and closed before it stops.

    @ivar dns: the DNS server; None before it listens, and without a port for DNS or gRPC.
    """

    _logger = Logger("txconsul.agent")

    def __init__(
        self,
        configuration: AgentConfiguration,
        network: LimitedNetwork,
        environment: Environment,
        api: APIDispatcher,
        *,
        ports_network: INetwork,
        dns_door: IDoor,
        dns_hides_all: Callable[[], bool | None],
        make_grpc_server: Callable[[DNSServer], GRPCServer],
        server: ServerContext | None,
        tls: InternalTLS,
        grpc_tls: GRPCTLSPort,
        metrics: Metrics,
        load: Load,
        log: LogStreams,
        auditing: Auditing,
        new_scratch_file: Callable[[], SpoolFile],
    ) -> None:
        """
        @param ports_network: has the ports; C{network} reaches DNS recursors.
        @param dns_door: handles the queries of the DNS server.
        @param dns_hides_all: see L{DNSServer}.
        @param make_grpc_server: makes the server of the gRPC ports, with all their services.
        @param server: has the certificate authority; None in a client agent.
        @param tls: has the certificate that the servers issued for this client.
        @param grpc_tls: the port for Envoys with TLS.
        @param log: the clients that follow the log.
        @param auditing: the audit log.
        """
        self._configuration = configuration
        self._network = network
        self._environment = environment
        self._api = api
        self._dns_door = dns_door
        self._dns_hides_all = dns_hides_all
        self._tls = tls
        self._server = server
        self._make_grpc_server = make_grpc_server
        self._grpc_tls = grpc_tls
        self._metrics = metrics
        self._load = load
        self._log = log
        self._auditing = auditing
        self._log_level = configuration.log.level
        self._bodies = Bodies(
            api.settings,
            lambda request: authorize_archive(api, api.token_of(request)),
            api.count_failure,
            new_scratch_file,
        )
        self._ports = Ports(ports_network, configuration)
        self._http: HTTPFactory | None = None
        self._countings: list[RequestCounting] = []
        self._https: HTTPSOptions | None = None
        self._https_renewal: ServerCertificateRenewal | None = None
        self._envoys: GRPCServer | None = None
        self._envoys_tls: RenewableOptions | None = None
        self.dns: DNSServer | None = None
        log.changed = self._choose_application

    @property
    def jobs(self) -> list[Job]:
        """The renewal of a server's automatic HTTPS certificate."""
        return [] if self._https_renewal is None else self._https_renewal.jobs

    async def open(self) -> None:
        """
        Listen on all configured addresses.

        @raise CannotStart: the agent cannot listen on an address.
        """
        config = self._configuration
        self._auditing.start(config)
        self._http = http = self._http_factory()
        self._network.drop_closed.update(HTTP=partial(http.drop_closed, False), HTTPS=partial(http.drop_closed, True))
        self._network.reserves.append((http, http.reserve))
        self._choose_application()
        for address in wildcard_last(config.http_addresses):
            await self._ports.listen("HTTP", address, http)
        if config.https_addresses:
            self._https = HTTPSOptions(config, self._tls.issued_identity)
            has_certificate = config.tls.https.cert_file or config.is_secured
            if self._server is not None and config.connect.enabled and not has_certificate:
                from txconsul.agent.certificates.server_certificate import ServerCertificateRenewal

                self._https_renewal = ServerCertificateRenewal(self._server, self._environment.now_utc, self._https.use)
                self._https_renewal.startService()
            https_factory = wrap(self._https, http, self._network.clock, PLAIN_RESPONSE)
            https_reserve = wrap(self._https, http.reserve, self._network.clock, PLAIN_RESPONSE)
            self._network.reserves.append((https_factory, https_reserve))
            for address in wildcard_last(config.https_addresses):
                await self._ports.listen("HTTPS", address, https_factory)
        if url := ui_url(config):
            self._logger.info("The web UI is at {url}", url=url)
        if config.grpc_tls_addresses and not config.server and not serves_envoys(config):  # servers have it for peers
            self._logger.warn(
                "ports.grpc_tls stays closed, since it has no certificate: set {settings}, and restart the agent",
                settings="tls.grpc.use_auto_cert = true" if config.tls.automatic else "tls.grpc.cert_file and key_file",
            )
        has_grpc = bool(config.grpc_addresses) or serves_envoys(config)
        if not has_grpc and not config.dns_addresses:
            return
        self.dns = dns_server(
            config,
            self._dns_door,
            self._network,
            self._metrics,
            self._environment,
            self._api.budget,
            self._dns_hides_all,
            self._load,
        )
        if has_grpc:
            self._envoys = self._make_grpc_server(self.dns)
            grpc_factory = self._grpc_tls.client_limit.apply_to(_GRPCFactory(self._envoys))
            for address in wildcard_last(config.grpc_addresses):
                await self._ports.listen("Envoy (gRPC)", address, grpc_factory)
            if serves_envoys(config):
                await self._serve_envoys_with_tls(self._envoys)
            elif config.acl.enabled and config.acl.default_policy == "deny" and not config.tls.grpc.verify_incoming:
                self._grpc_tls.fallback = self._envoys  # as in Consul; otherwise peers could do everything
        if config.dns_addresses:
            udp_addresses = datagram_addresses(config.dns_addresses, config.client_addresses, config.ports.dns)
            for address in wildcard_last(udp_addresses):
                await self._ports.datagrams("DNS", address, self.dns.datagrams())
            for address in wildcard_last(config.dns_addresses):
                await self._ports.listen("DNS", address, self.dns.streams)

    async def _serve_envoys_with_tls(self, envoys: GRPCServer) -> None:
        """
        Open C{ports.grpc_tls} for Envoys. If that fails, the agent continues, since the port is enabled by default.
        Only a failure with a configured endpoint string stops the agent.
        """
        options = RenewableOptions(self._grpc_options(self._configuration))
        try:
            await self._grpc_tls.serve_envoys(options, envoys)
        except CannotStart as error:
            if any(address.description for address in self._configuration.grpc_tls_addresses):
                raise
            self._logger.error("Envoys cannot connect with TLS: error={error}", error=error)
        else:
            self._envoys_tls = options

    def _grpc_options(self, configuration: AgentConfiguration) -> CertificateOptions:
        return self._grpc_tls.envoy_options(configuration, self._tls.issued_identity)

    def _http_factory(self) -> HTTPFactory:
        config = self._configuration
        return HTTPFactory(
            self._api,
            self._network.clock,
            take_body=self._bodies.take,
            header_bytes_max=config.http.max_header_bytes,
            connections_per_client_max=config.limits.http_max_conns_per_client,
            handshake_seconds_max=config.limits.https_handshake_timeout,
            head_seconds_max=config.http.read_header_timeout,
            limits=_time_limits(config.http, self._metrics),
            gone_clients=self._api.abandoned,
            budget=self._api.budget,
            metrics=self._metrics,
            now_utc=self._environment.now_utc,
        )

    def _choose_application(self) -> None:
        """Log and count HTTP requests only while that is needed, since it takes time."""
        if self._http is not None:
            is_logged = LEVELS[self._log_level.lower()] is LogLevel.debug or self._log.shows_debug
            application: Application = RequestLog(self._api) if is_logged else self._api
            for counting in self._countings:
                application = counting.wrap_application(application)
            self._auditing.serve(self._http, application, self._bodies.refusal_response)

    def count_requests(self, seconds: int) -> Deferred[RequestCounts]:
        """
        Count the HTTP requests of the next seconds.

        @raise Unavailable: L{COUNTINGS_MAX} clients do that already.
        """
        if len(self._countings) >= COUNTINGS_MAX:
            raise Unavailable(f"requests are counted for {COUNTINGS_MAX} clients already")
        counting = RequestCounting(self._api.path_of)
        self._countings.append(counting)
        self._choose_application()
        done: Deferred[None] = deferLater(self._network.clock, seconds, lambda: None)

        def stop_counting(result: Failure | None) -> Failure | None:
            self._countings.remove(counting)
            self._choose_application()
            return result

        def collect(_: None) -> RequestCounts:
            connections = self._http.connections if self._http is not None else ()
            return counting.result(seconds, [request for connection in connections for request in connection.waiting()])

        return done.addBoth(stop_counting).addCallback(collect)

    def _change_log_level(self, configuration: AgentConfiguration) -> None:
        self._log_level = configuration.log.level
        self._choose_application()

    def _change_audit_log(self, configuration: AgentConfiguration) -> Change:
        change = self._auditing.prepare(configuration)

        def apply() -> None:
            change()
            self._choose_application()

        return apply

    def reloadable(self) -> list[Part]:
        """Return the parts that a reload can change."""
        parts = [at_once(self._change_log_level), self._change_audit_log, *self.certificates()]
        parts.append(reloaded_parts.grpc_connections(self._grpc_tls.client_limit))
        if self._http is not None:
            parts.append(reloaded_parts.connections(self._http))
        if self.dns is not None:
            parts.append(reloadable_dns(self.dns, self._configuration))
        return parts

    def certificates(self) -> list[Part]:
        """Return the parts of L{reloadable} with certificates for clients."""
        parts: list[Part] = []
        if self._https is not None:
            https = self._https
            parts.append(lambda configuration: https.prepare(configuration, self._tls.issued_identity))
        if self._envoys_tls is not None:
            parts.append(reloaded_parts.certificates(self._envoys_tls, self._grpc_options))
        return parts

    def configured_certificates(self) -> Iterator[ListenerCertificates]:
        """Return the certificates in use from the files of C{tls.https} and C{tls.grpc}."""
        for protocol, renewable in (("HTTPS", self._https), ("gRPC", self._envoys_tls)):
            if renewable is not None:
                yield certificates_of(protocol, renewable.options)

    async def close(self) -> None:
        """Accept no more requests. Pending HTTP requests still get a response."""
        if self._https_renewal is not None:
            self._https_renewal.stopService()
        await self._grpc_tls.end_envoys()
        await self._ports.close(drain=True)
        if self.dns is not None:
            self.dns.stop()
        if self._envoys is not None:
            self._envoys.close()

    async def finish(self) -> None:
        """Wait up to L{STOP_SECONDS} for pending HTTP responses, then close the connections."""
        if self._http is not None:
            await self._http.stop(STOP_SECONDS)
        self._auditing.close()

    def abort_requests(self) -> None:
        """Close the HTTP connections at once, so that L{finish} does not wait for them."""
        for connection in [*self._http.connections] if self._http is not None else ():
            connection.abort()


class _GRPCFactory(Factory):
    """The protocol factory of C{ports.grpc}."""

    noisy = False

    def __init__(self, grpc: GRPCServer) -> None:
        self._grpc = grpc

    def buildProtocol(self, addr: IAddress | None) -> Protocol:
        assert addr is not None
        return self._grpc.protocol(addr)


def _time_limits(settings: HTTP, metrics: Metrics) -> TimeLimits | None:
    """Return the read, write and idle timeouts of C{http_config}; None if none of them is set."""
    read, write, idle = (
        seconds or math.inf for seconds in (settings.read_timeout, settings.write_timeout, settings.idle_timeout)
    )
    if min(read, write, idle) == math.inf:
        return None
    return TimeLimits(read=read, write=write, idle=idle, entrance=metrics.entrances[entrances.HTTP])
