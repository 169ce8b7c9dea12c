"""What the verdict claims, from the results of probes and jobs."""

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from txconsul.features.doctor.rules.diagnosis import diagnose
from txconsul.records.operator.doctor import AgentReport, Examination, KnownServer
from txconsul.records.operator.jobs import RETRYING, JobStatus
from txconsul.records.operator.probes import PROBE_TITLES, ProbeResult

ADDRESSES = {f"s{number}": f"10.0.0.{number}:8300" for number in (1, 2, 3)}
GOOD = tuple([ProbeResult(name=name, state="ok") for name in PROBE_TITLES])


def diagnosis(**changes):
    """Of three healthy servers, with other fields in the reports of some. The first leads."""
    base = AgentReport(leader=ADDRESSES["s1"], voters=tuple(ADDRESSES.values()), probes=GOOD, jobs=())
    reports = [replace(base, node=name, address=at, **changes.get(name, {})) for name, at in ADDRESSES.items()]
    servers = [KnownServer(node=name, id=name, address=at) for name, at in ADDRESSES.items()]
    return diagnose(Examination(reports=tuple(reports), servers=tuple(servers)), "dc1")


def failing(name):
    return {
        "probes": tuple([replace(one, state="failed", error="no luck") if one.name == name else one for one in GOOD])
    }


class VerdictTests(SynchronousTestCase):
    def test_healthy(self):
        """Three servers whose probes all succeed get the verdict "healthy" and a failure tolerance of one."""
        found = diagnosis()
        self.assertEqual((found.verdict, found.summary.failure_tolerance), ("healthy", 1))

    def test_eachProbe(self):
        """Any probe that fails at any server is one finding, with the error and the server."""
        for name in PROBE_TITLES:
            [finding] = diagnosis(s2=failing(name)).findings
            self.assertEqual(finding.problem, "failed-probe", name)
            self.assertRegex(finding.cause, "s2: no luck")

    def test_tolerance(self):
        """
        The failure tolerance is 0 if one server cannot store entries or has a full disk, or if the commit probe fails
        everywhere.
        """
        for changes in (
            {"s2": failing("store")},
            {"s2": {"disk_full": True}},
            dict.fromkeys(ADDRESSES, failing("commit")),
        ):
            self.assertEqual(diagnosis(**changes).summary.failure_tolerance, 0, changes)

    def test_leaderOfConsul(self):
        """
        With a leader that runs no probes, as one of Consul, there is no finding, but the verdict is "incomplete" and
        the probes C{commit} and C{sign} are unknown.
        """
        read = {"probes": (ProbeResult(name="read", state="ok"),)}
        found = diagnosis(s1={"probes": (), "partial": True, "jobs": None}, s2=read, s3=read)
        self.assertEqual((found.findings, found.verdict), ((), "incomplete"))
        unknown = [probe.name for probe in found.summary.probes if probe.state == "unknown"]
        self.assertEqual(unknown, ["commit", "sign"])

    def test_retrying(self):
        """A job that is being retried is no finding yet, and is listed once for all agents."""
        job = {"jobs": (JobStatus(name="watch", title="Watch", state=RETRYING, last_error="exit status 1"),)}
        found = diagnosis(s1=job, s3=job)
        self.assertEqual((found.findings, found.retrying), ((), ("Watch at s1, s3: exit status 1",)))
