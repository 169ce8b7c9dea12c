"""Adds the doctor to an agent."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from twisted.internet.defer import Deferred
from zope.interface import implementer

from txconsul.agent.lifecycle.parts.all_parts import AgentParts
from txconsul.agent.listeners.listeners import Listeners
from txconsul.door.method_registry import as_server
from txconsul.features.doctor.reports.entrance_probes import EntranceProbes, too_low_limits
from txconsul.features.doctor.reports.examiner import Examiner
from txconsul.features.doctor.reports.link_meter import LinkMeter
from txconsul.features.doctor.reports.member_history import MemberHistory
from txconsul.features.doctor.reports.other_datacenters import OtherDatacenters
from txconsul.features.doctor.reports.own_problems import OwnProblems
from txconsul.features.doctor.reports.policy_comparison import PolicyComparison
from txconsul.features.doctor.reports.port_probes import PortProbes
from txconsul.features.doctor.reports.primary_comparison import PrimaryComparison
from txconsul.features.doctor.reports.probes import Probes
from txconsul.features.doctor.reports.problem_sender import ProblemSender
from txconsul.features.doctor.reports.reporter import Reporter, ReportSection, servers_in
from txconsul.features.doctor.reports.sections.certificates import CertificateSection
from txconsul.features.doctor.reports.sections.connections import ConnectionSection
from txconsul.features.doctor.reports.sections.machine import MachineSection
from txconsul.features.doctor.reports.sections.members import MemberSection
from txconsul.features.doctor.reports.sections.settings import SettingSection
from txconsul.features.doctor.reports.sections.work import WorkSection
from txconsul.features.doctor.timeline.collector import TimelineCollector
from txconsul.interfaces.features import IFeature
from txconsul.records.operator.promotion import PromotionCheck, PromotionCheckRequest

# Only a server loads these, at its start.
lazy from txconsul.agent.server.delegate import ServerDelegate
lazy from txconsul.features.doctor.object_check.after_restore import RestoredObjects
lazy from txconsul.features.doctor.reports.client_reports import ClientReports
lazy from txconsul.features.doctor.reports.leak_status import LeakStatus
lazy from txconsul.features.doctor.reports.sections.dial_out import DialOutSection
lazy from txconsul.features.doctor.reports.sections.raft import RaftSection
lazy from txconsul.features.doctor.reports.sections.stored_state import StateSection
lazy from txconsul.features.doctor.reports.sections.wan_directions import WANDirectionSection
lazy from txconsul.features.doctor.timeline.recorder import TimelineRecorder


@implementer(IFeature)
class Doctor:
    """Adds C{txconsul doctor}, the timeline, and the check before a promotion."""

    def join(self, agent: AgentParts) -> None:
        """Make the doctor's parts for an agent."""
        _DoctorParts(agent)


class _DoctorParts:
    """The doctor's parts of one agent."""

    def __init__(self, agent: AgentParts) -> None:
        """Make the parts, add their services, and give the door's methods their implementation."""
        self._basic, self._cluster = basic, cluster = agent.basic, agent.cluster
        self._requests, self._local = agent.requests, agent.local
        configuration, context = basic.configuration, agent.requests.context
        self._primaries = PrimaryComparison(cluster.pools, cluster.routing, basic.clock)
        if cluster.pools.wan is not None:
            self._primaries.setServiceParent(basic.parent)
        self._probes = self._make_probes()
        basic.metrics.entrances.checks.append(partial(too_low_limits, configuration))
        has_probe_metrics = configuration.server and configuration.telemetry.prometheus_retention_time > 0
        if has_probe_metrics:
            basic.metrics.gauges(self._probes.gauges)
        examiner = self._make_examiner(agent.serving.listeners)
        context.agent = replace(
            context.agent,
            examiner=examiner,
            timeline=self._make_timeline(examiner),
            before_scrape=self._probes.refresh_gauges if has_probe_metrics else None,
            check_promotion=self._check_promotion,
        )

    def _make_probes(self) -> Probes:
        basic, cluster, server = self._basic, self._cluster, self._requests.server
        return Probes(
            self._requests.context,
            None if server is None else server.consensus,
            cluster.routing,
            basic.environment.wall_ns,
            servers=lambda: servers_in(cluster.pools.lan.core.members, basic.configuration.datacenter),
            primaries=self._primaries.all_choices,
        )

    def _make_examiner(self, listeners: Listeners) -> Examiner:
        basic, cluster, context = self._basic, self._cluster, self._requests.context
        configuration, pools, routing = basic.configuration, cluster.pools, cluster.routing
        server, wall_ns = as_server(context), basic.environment.wall_ns
        refused = self._local.catalog.anti_entropy.refused
        connections = ConnectionSection(
            server,
            PortProbes(cluster.links.lan, cluster.dialer),
            LinkMeter(pools, routing, cluster.dialer, cluster.tls.outgoing, configuration.datacenter),
            self._probes,
            OtherDatacenters(pools, context, routing.forwarder, self._primaries.all_choices),
            EntranceProbes(configuration, context, basic.tokens, lambda: listeners.dns).failures,
            cluster.wan_encryption.unencrypted,
        )
        history = MemberHistory(pools.lan, wall_ns, server, basic.stores.serf, basic.file_writer)
        members = MemberSection(configuration, server, pools, history, self._make_client_reports(), wall_ns)
        work = WorkSection(configuration, basic.job_registry.statuses, refused, basic.warnings, basic.stored)
        certificates = CertificateSection(
            configuration, server, cluster.tls, listeners.configured_certificates, wall_ns
        )
        machine = MachineSection(context, basic.disk_usage, self._probes, basic.environment.limits, basic.compare_files)
        settings = SettingSection(configuration, server, pools, cluster.shared_settings)
        sections = [machine, members, connections, work, certificates, settings, *self._make_server_sections()]
        if server is None:
            self._send_problems(certificates)
        reporter = Reporter(configuration, pools, context.clock, wall_ns, sections)
        return Examiner(reporter, connections, members, work, pools, routing, context, wall_ns, basic.tokens)

    def _make_server_sections(self) -> list[ReportSection]:
        """Return the sections that only a server has."""
        basic, cluster, server = self._basic, self._cluster, self._requests.server
        if server is None:
            return []
        restored = RestoredObjects(server.context, server.ca_plugins, basic.environment.now_utc)
        restored.setServiceParent(server)
        server.on_restore.listen(restored.snapshot_restored)
        if server.context.secure is not None:
            LeakStatus(server.context, basic.environment.now_utc).setServiceParent(server.duties)
        syncs, wall_ns = server.consensus.recent_syncs, basic.environment.wall_ns
        delegate, datacenter = self._requests.delegate, basic.configuration.datacenter
        assert isinstance(delegate, ServerDelegate)
        return [
            RaftSection(server.context, cluster.pools, syncs, self._primaries.choices, wall_ns),
            StateSection(basic.configuration, server.context, restored, wall_ns),
            DialOutSection(basic.configuration, cluster.pools, cluster.dial_out.status),
            WANDirectionSection(datacenter, cluster.pools, cluster.routing.forwarder, delegate.port.port, cluster.tls),
        ]

    def _make_client_reports(self) -> ClientReports | None:
        """Return what keeps the problems of client agents. Only a server has it."""
        cluster, server = self._cluster, self._requests.server
        if server is None:
            return None
        return ClientReports(server.context, cluster.pools, cluster.routing, self._basic.environment.wall_ns)

    def _send_problems(self, certificates: CertificateSection) -> None:
        basic, cluster, environment = self._basic, self._cluster, self._basic.environment
        refused, jobs = self._local.catalog.anti_entropy.refused, basic.job_registry.statuses
        own_problems = OwnProblems(
            basic.local,
            refused,
            jobs,
            certificates.certificates,
            basic.disk_usage,
            environment.now_utc,
            basic.warnings,
            basic.metrics.entrances,
            cluster.shared_settings.lacking,
        )

        def token() -> str:
            return basic.tokens.agent if basic.configuration.acl.sends_tokens else ""

        policies = PolicyComparison(basic.configuration, basic.local, basic.warnings)
        sender = ProblemSender(own_problems, policies, cluster.pools, cluster.routing, token, environment.wall_ns)
        sender.setServiceParent(basic.parent)

    def _make_timeline(self, examiner: Examiner) -> TimelineCollector:
        """Return the collector of the cluster's timeline. On a server, also add the service that records it."""
        basic, cluster, server = self._basic, self._cluster, self._requests.server
        recorder = None
        if server is not None:
            recorder = TimelineRecorder(
                server.context, server.consensus, cluster.pools.lan, examiner.signs, examiner.examine_alone
            )
            recorder.setServiceParent(server)
            server.on_restore.listen(recorder.snapshot_restored)
            cluster.pools.listen(recorder.on_event)
            basic.telemetry.listen(recorder.on_interval)
        context = self._requests.context
        return TimelineCollector(recorder, cluster.pools, cluster.routing, context, basic.environment.wall_ns)

    async def _check_promotion(self, request: PromotionCheckRequest) -> PromotionCheck:
        """Check whether this datacenter can become the primary. The code is rarely needed, so it is loaded here."""
        from txconsul.features.doctor.promotion_check import PromotionChecker
        from txconsul.providers.ca_validation import validate_as_primary

        basic, cluster = self._basic, self._cluster
        plugins = basic.configuration.plugins, basic.stores.plugins, basic.clock
        checker = PromotionChecker(
            basic.configuration,
            cluster.pools,
            cluster.routing,
            self._requests.context,
            jobs=basic.job_registry.statuses,
            validate_as_primary=lambda authority: Deferred.fromCoroutine(validate_as_primary(authority, *plugins)),
        )
        return await checker.check(request)
