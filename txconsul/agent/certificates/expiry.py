"""
Warn before the agent's certificate expires. Other agents then refuse its connections.

C{telemetry.certificate} has the thresholds for a certificate from files; the doctor does not use them. A certificate
that lives less than 30 days gets warnings in the last 40 % of its life.

Source: Consul's telemetry page, C{agent.tls.cert.expiry}.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from math import nan

from cryptography.x509 import Certificate
from twisted.internet.interfaces import IReactorTime
from twisted.logger import LogLevel

from txconsul.connect.ca.expiry import is_due
from txconsul.metrics.jobs import NoJob
from txconsul.metrics.metrics import Gauge
from txconsul.system.scheduling.timers import PeriodicService

_DAY = 86400.0
#: Seconds between two checks.
CHECK_SECONDS = 3600.0
#: A renewal is overdue if less of a certificate's lifetime is left. The latest is due when a tenth is left.
_OVERDUE_SHARE = 0.08
#: Seconds. Thresholds in days do not fit a certificate with a shorter lifetime, so it has the doctor's rule.
_SHORT_LIFETIME = 30 * _DAY


def _lifetime(certificate: Certificate) -> float:
    return (certificate.not_valid_after_utc - certificate.not_valid_before_utc).total_seconds()


class CertificateExpiry(PeriodicService):
    """Logs repeated warnings before the certificate expires."""

    jobs = NoJob("it only logs; the doctor reads the certificates itself")

    def __init__(
        self,
        get_certificate: Callable[[], Certificate | None],
        now_utc: Callable[[], float],
        clock: IReactorTime,
        *,
        renewed: bool = False,
        days: tuple[int, int, int] = (0, 0, 0),
    ) -> None:
        """
        @param get_certificate: returns the certificate, or None.
        @param renewed: the servers renew it (C{auto_encrypt}), so no warning is needed.
        @param days: how long before its end errors, warnings and information are logged.
        """
        super().__init__(clock, CHECK_SECONDS, "Watching the expiry of the agent's certificate has stopped")
        self._renewed, self._days = renewed, days
        self._get_certificate = get_certificate
        self._now_utc = now_utc

    def gauges(self) -> Iterator[Gauge]:
        """The seconds until the certificate expires; NaN without a certificate. And whether it needs no operator."""
        certificate = self._get_certificate()
        left = nan if certificate is None else int(certificate.not_valid_after_utc.timestamp() - self._now_utc())
        yield Gauge("agent.tls.cert.expiry", left)
        is_in_time = certificate is not None and left > _OVERDUE_SHARE * _lifetime(certificate)
        yield Gauge("agent.tls.cert.renewing", int(self._renewed and is_in_time))

    def _level(self, lifetime: float, left: float) -> LogLevel | None:
        if lifetime < _SHORT_LIFETIME:
            return LogLevel.warn if is_due(0, lifetime, lifetime - left) else None
        levels = zip((LogLevel.error, LogLevel.warn, LogLevel.info), self._days, strict=True)
        return next((level for level, days in levels if left < days * _DAY), None)

    def _act(self) -> None:
        certificate = self._get_certificate()
        if certificate is None or self._renewed:
            return
        left = certificate.not_valid_after_utc.timestamp() - self._now_utc()
        if left <= 0:
            self._log.error(
                "This agent's TLS certificate has expired, and is refused: replace the file, and reload the agent"
            )
        elif (level := self._level(_lifetime(certificate), left)) is not None:
            self._log.emit(
                level,
                "This agent's TLS certificate expires in {days} days, on {end}: replace the file, and reload the agent",
                days=int(left / _DAY),
                end=certificate.not_valid_after_utc.strftime("%Y-%m-%d"),
            )
