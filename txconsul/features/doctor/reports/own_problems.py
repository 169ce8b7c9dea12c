"""The problems that a client agent knows of itself, as codes, names and figures."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.introspection.host_info import DiskUsage
from txconsul.agent.local.local_state import LocalState
from txconsul.errors import NO_SPACE, NoLeader, PermissionDenied, is_acl_not_found
from txconsul.features.doctor.rules.agents import is_nearly_full
from txconsul.features.doctor.rules.certificates import expires_soon
from txconsul.features.doctor.rules.clients import CERTIFICATE_NAMES
from txconsul.features.doctor.rules.early_certificates import is_early
from txconsul.metrics.entrances import Entrances
from txconsul.records.operator.client_problems import (
    DIFFERENT_SETTINGS,
    EARLY_CERTIFICATE,
    EXPIRED_CERTIFICATE,
    EXPIRING_CERTIFICATE,
    FAILING_JOB,
    FIGURE_MAX,
    FULL_DISK,
    HANGING_DISK,
    MISSING_PERMISSION,
    ROLLING_CHANGE,
    UNAPPLIED_SETTINGS,
    UNKNOWN_TOKEN,
    ClientProblem,
    is_plain_name,
)
from txconsul.records.operator.doctor import CertificateLife
from txconsul.records.operator.entrances import FAILING_REQUESTS
from txconsul.records.operator.jobs import CATALOG, FAILING, RETRYING, JobStatus
from txconsul.records.operator.shared_settings import LackingSetting

#: A disk hangs if it does not return its free space within so many seconds.
HANGING_SECONDS = 10.0
#: The most services and settings that are named.
SERVICES_MAX = SETTINGS_MAX = 5
#: The jobs that only write to the data directory.
_DISK_JOBS = ("stored_data",)
_CERTIFICATES = {purpose: name for name, purpose in CERTIFICATE_NAMES.items()}


class OwnProblems:
    """Finds a client agent's problems in its own state. It sends nothing."""

    def __init__(
        self,
        local: LocalState,
        refused: Mapping[str, str],
        jobs: Callable[[], Sequence[JobStatus]],
        certificates: Callable[[], Iterable[CertificateLife]],
        disk_usage: DiskUsage,
        now_utc: Callable[[], float],
        warnings: AgentWarnings,
        entrances: Entrances,
        lacking_settings: Callable[[], Iterable[LackingSetting]],
    ) -> None:
        """
        Keep the parts of the agent in which L{find} looks for problems.

        @param refused: the errors of the registrations that servers have refused, as in
            L{txconsul.records.operator.doctor.AgentReport}.
        """
        self._local = local
        self._refused = refused
        self._jobs = jobs
        self._certificates = certificates
        self.disk_usage = disk_usage
        self._now_utc = now_utc
        self.warnings = warnings
        self._entrances = entrances
        self._lacking_settings = lacking_settings

    def find(self, ahead: float) -> tuple[list[ClientProblem], int]:
        """
        Collect the problems that this client agent reports to the servers: its warnings, and any faults of its disk,
        certificates, tokens, jobs or requests.

        @param ahead: how many seconds this agent's clock is ahead of the servers' clocks; negative if it is behind.
        @return: the problems, and the time at which this agent last failed to write to the catalog. The time is 0 if
            its latest writes have succeeded.
        """
        now = self._now_utc()
        # Failures for lack of a leader are left out: the servers know of that, and all agents would report it.
        jobs = [job for job in self._jobs() if job.state in (RETRYING, FAILING) and NoLeader.text not in job.last_error]
        problems = [ClientProblem(code=code) for code in self.warnings.codes]
        problems += [
            ClientProblem(code=ROLLING_CHANGE if lack.is_recent else DIFFERENT_SETTINGS, name=lack.key)
            for lack in self._lacking_settings()
        ]
        problems += [*self._of_disk(), *self._of_certificates(now - ahead), *self._of_tokens()]
        problems += [self._of_job(job, now) for job in jobs if job.is_failing and not self._is_explained(job)]
        problems += [
            ClientProblem(code=FAILING_REQUESTS, name=failure.kind, figure=failure.percentage, age=failure.age)
            for failure in self._entrances.failures()
        ]
        unapplied_keys = self.warnings.unapplied_settings[:SETTINGS_MAX]
        problems += [ClientProblem(code=UNAPPLIED_SETTINGS, name=key) for key in unapplied_keys if is_plain_name(key)]
        first_by_kind = {(problem.code, problem.name): problem for problem in reversed(problems)}
        # If writes to the catalog fail, this agent's reports to the servers may fail too.
        failed_at = max([job.last_error_time for job in jobs if job.area == CATALOG], default=0)
        return [*reversed(first_by_kind.values())], failed_at

    def _of_disk(self) -> Iterator[ClientProblem]:
        space, waited = self.disk_usage.latest, self.disk_usage.seconds_waiting()
        if waited > HANGING_SECONDS:
            yield ClientProblem(code=HANGING_DISK, age=int(waited))
        if space and is_nearly_full(space["free"], space["total"]):
            yield ClientProblem(code=FULL_DISK, figure=space["free"])

    def _of_certificates(self, now: float) -> Iterator[ClientProblem]:
        for life in sorted(self._certificates(), key=lambda life: life.ends):
            if is_early(life.begins, now) and life.name in _CERTIFICATES:
                yield ClientProblem(code=EARLY_CERTIFICATE, name=_CERTIFICATES[life.name], figure=life.begins)
            elif expires_soon(life.begins, life.ends, now, life.name):
                code = EXPIRING_CERTIFICATE if now < life.ends else EXPIRED_CERTIFICATE
                yield ClientProblem(code=code, name=_CERTIFICATES.get(life.name, ""), figure=max(life.ends, 0))

    def _of_tokens(self) -> list[ClientProblem]:
        problems: dict[ClientProblem, None] = {}
        for about, error in self._refused.items():
            name, code = self._service_of(about), UNKNOWN_TOKEN if is_acl_not_found(error) else MISSING_PERMISSION
            problems[ClientProblem(code=code, name=name if is_plain_name(name) else "")] = None
            if len(problems) == SERVICES_MAX:
                break
        return [*problems]

    def _service_of(self, about: str) -> str:
        """
        Return the name of the service to which a refused registration belongs, or an empty string.

        @param about: such as C{service=ID} or C{check=ID, ID}.
        """
        kind, _, ids = about.partition("=")
        if kind == "service" and (service := self._local.services.get(ids)) is not None:
            return service.service.service
        if kind == "check" and (check := self._local.checks.get(ids.partition(", ")[0])) is not None:
            owner = self._local.services.get(check.check.service_id)
            return "" if owner is None else owner.service.service
        return ""

    def _is_explained(self, job: JobStatus) -> bool:
        """
        Return whether a job's failure is reported in another way. A coordinate needs the same permission as a report,
        so a server that takes the report would take the coordinate, too.
        """
        if job.name == "coordinates_send":
            return is_acl_not_found(job.last_error) or PermissionDenied.text in job.last_error
        return job.name == "anti_entropy" and bool(self._refused)

    def _of_job(self, job: JobStatus, now: float) -> ClientProblem:
        age = min(max(int(now) - job.failing_since, 0), FIGURE_MAX)
        if job.name in _DISK_JOBS and NO_SPACE in job.last_error.lower():
            return ClientProblem(code=FULL_DISK, age=age)
        if job.name in _DISK_JOBS and job.overdue:
            return ClientProblem(code=HANGING_DISK, age=age)
        return ClientProblem(code=FAILING_JOB, name=job.name, age=age)
