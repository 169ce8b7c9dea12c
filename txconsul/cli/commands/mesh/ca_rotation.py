"""C{txconsul connect ca replace-key} and C{distrust}: lock out all certificates that the mesh has issued so far."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from time import monotonic
from typing import Any

from txconsul.cli.api_client import APIClient, ApiError, StatusError
from txconsul.cli.command_call import Call, Failed, command
from txconsul.cli.http_flags import CLIENT_FLAGS
from txconsul.cli.interrupts import sleep
from txconsul.errors import is_unknown_method
from txconsul.language.duration import SECOND
from txconsul.language.go.flags import BOOL, DURATION, Flag
lazy from txconsul.serf.server_members import OLDEST_RELEASE, release_of

_ROTATION, _DISTRUST = "/v1/connect/ca/rotation", "/v1/connect/ca/distrust"
#: Seconds between two requests for the progress, and the least between two lines about it.
POLL_SECONDS, PRINT_SECONDS = 1.0, 5.0
#: The longest wait in seconds for the primary datacenter to accept the drop, and then for the agents to confirm it.
CONFIRM_SECONDS = 20.0
_LEFT = 3  # the status of a member
_AGAIN = "Run txconsul connect ca distrust again"
_WAIT_FLAGS = (
    Flag("timeout", DURATION, "The longest wait for the renewals. The default is 15m.", 900 * SECOND),
    Flag(
        "force", BOOL, "After -timeout, drop the old roots in any case. Services that are late then lose their calls."
    ),
)


@command(Flag("distrust", BOOL, "Then run txconsul connect ca distrust."), *_WAIT_FLAGS, *CLIENT_FLAGS, arguments=0)
def replace_key(call: Call) -> int:
    """
    Usage: txconsul connect ca replace-key [options]

      Gives the mesh's built-in CA a new key, in all datacenters. Agents renew their
      certificates by themselves. Without -distrust, the old ones stay valid.
    """
    client = call.client()
    lockout = _Lockout(call, client) if call.flags["distrust"] else None
    if lockout is None and (call.flags["force"] or "timeout" in call.flags.given):
        raise Failed("-force and -timeout need -distrust")
    replaced = "" if lockout is None else lockout.active_root()
    client.call("PUT", _ROTATION, error_prefix="Error replacing the key").read()
    if lockout is None:
        call.print("The CA has a new key. To lock out the old certificates, run txconsul connect ca distrust.")
        return 0
    call.print("The CA has a new key.")
    return lockout.run(replaced)


@command(*_WAIT_FLAGS, *CLIENT_FLAGS, arguments=0)
def distrust(call: Call) -> int:
    """
    Usage: txconsul connect ca distrust [options]

      Waits until all agents have renewed their certificates, and then drops the
      CA's old roots in all datacenters. Proxies close their open connections.

      The exit status is 1 if nothing was dropped, and 2 if old certificates may
      still work at those that the command names.
    """
    return _Lockout(call, call.client()).run()


@dataclass
class _Round:
    """
    The progress of all datacenters at one time.

    @ivar root_id: of the primary datacenter's active root; empty if that datacenter has not responded.
    @ivar old_roots: their number in all datacenters together.
    @ivar counts: for each datacenter, how many of its agents are ready.
    @ivar late: a line for each one who is awaited; C{unconfirmed}: for each one who cannot be asked.
    """

    root_id: str = ""
    old_roots: int = 0
    counts: list[str] = field(default_factory=list)
    late: list[str] = field(default_factory=list)
    unconfirmed: list[str] = field(default_factory=list)

    def add(self, progress: Mapping[str, Any]) -> None:
        """Add the response of one datacenter."""
        name = progress["Datacenter"]
        self.old_roots += progress["OldRoots"]
        self.counts.append(f"{name} {progress['ReadyAgents']} of {progress['Agents']}")
        if progress["ActiveRootID"] != self.root_id:
            self.late.append(f"{name}: does not have the primary datacenter's root")
        for lines, key in ((self.late, "Late"), (self.unconfirmed, "Unconfirmed")):
            lines += [f"{name}: {line}" for line in progress[key] or ()]
            if more := progress[f"Num{key}"] - len(progress[key] or ()):
                lines.append(f"{name}: and {more} more")

    def add_after_drop(self, progress: Mapping[str, Any]) -> None:
        """Like L{add}, but a datacenter is also late while it has old roots."""
        if progress["OldRoots"]:
            self.late.append(f"{progress['Datacenter']}: still trusts old roots")
        self.add(progress)


class _Lockout:
    """Waits for the renewals in all datacenters, drops the old roots in each, and waits for the confirmation."""

    def __init__(self, call: Call, client: APIClient) -> None:
        """
        Find the primary datacenter.

        @raise Failed: the token lacks the permission, or a server cannot drop roots.
        """
        self._call = call
        self._client = client
        self._primary = self._first_progress("")["PrimaryDatacenter"]

    def active_root(self) -> str:
        """Return the ID of the primary datacenter's active root."""
        return str(self._first_progress(self._primary)["ActiveRootID"])

    def run(self, replaced: str = "") -> int:
        """
        Lock out the old roots, and return the exit status.

        @param replaced: the ID of a root that must be among them.
        @raise Failed: nothing was dropped.
        """
        call = self._call
        renewed = self._wait("Renewing certificates", call.flags["timeout"] / SECOND, lambda: self._renewals(replaced))
        if not renewed.root_id or (renewed.late and not call.flags["force"]):
            advice = f"{_AGAIN} when these are ready" + (", or add -force:" if renewed.root_id else ":")
            raise Failed(_listed(f"Nothing was dropped. {advice}", renewed.late))
        drop = {"RootID": renewed.root_id, "ClosingMark": int(time.time())}
        if error := self._drop_in_primary(drop):
            call.print_error(f"It is not known whether {self._primary} has dropped the old roots: {error}\n{_AGAIN}.")
            return 2
        confirmed = renewed
        if renewed.old_roots or renewed.late:
            confirmed = self._wait("Dropping the old roots", CONFIRM_SECONDS, lambda: self._spread_drop(drop))
        if not renewed.old_roots:
            call.print("No old root was left. If the present one must go too, run txconsul connect ca replace-key.")
        if not (remaining := [*confirmed.late, *confirmed.unconfirmed]):
            call.print(f"Only the root {renewed.root_id} is trusted.")
            return 0
        call.print(
            _listed(f"Old certificates may still work at the following. {_AGAIN} when they are back:", remaining)
        )
        return 2

    # ---- the renewals ----

    def _renewals(self, replaced: str) -> _Round:
        """
        Ask the primary datacenter how far its agents have renewed their certificates, and then all that it names.

        @raise Failed: waiting will not help.
        """
        try:
            primary = self._progress(self._primary)
        except ApiError as error:
            if _is_refusal(error):
                raise Failed(f"Nothing was dropped: {error}") from None
            return _Round(late=[f"{self._primary}: {error}"])
        _require_upgraded(primary["OlderServers"])
        if primary["ActiveRootID"] == replaced:  # a former leader has responded, or a restore has followed
            return _Round(late=[f"{self._primary}: still has the replaced key"])
        if primary["Obstacle"]:
            raise Failed(f"Nothing was dropped: {primary['Obstacle']}")
        present = _Round(root_id=primary["ActiveRootID"])
        present.add(primary)
        for _, progress in self._secondaries(primary, present):
            present.add(progress)
        return present

    # ---- the drop ----

    def _drop_in_primary(self, drop: Mapping[str, Any]) -> str:
        """
        Repeat the drop until the primary datacenter accepts it. Return the last error if its outcome is not known.

        @raise Failed: it was refused.
        """
        deadline, may_have_dropped = monotonic() + CONFIRM_SECONDS, False
        while True:
            try:
                self._client.call("PUT", _DISTRUST, {"dc": self._primary}, body=drop).read()
            except ApiError as error:
                if _is_refusal(error) and not may_have_dropped:
                    raise Failed(f"Nothing was dropped: {error}") from None
                if monotonic() >= deadline:
                    return str(error)
                may_have_dropped = True
                sleep(POLL_SECONDS)
            else:
                return ""

    def _spread_drop(self, drop: Mapping[str, Any]) -> _Round:
        """Ask all datacenters whether the old roots are gone, and send the drop to each secondary that has some."""
        try:
            primary = self._progress(self._primary)
        except ApiError as error:
            return _Round(late=[f"{self._primary}: {error}"])
        present = _Round(root_id=drop["RootID"])
        present.add_after_drop(primary)
        for name, progress in self._secondaries(primary, present):
            present.add_after_drop(progress)
            if progress["OldRoots"]:
                try:
                    self._client.call("PUT", _DISTRUST, {"dc": name}, body=drop).read()
                except ApiError as error:
                    present.late.append(f"{name}: {error}")
        return present

    # ---- the progress ----

    def _wait(self, title: str, seconds: float, poll: Callable[[], _Round]) -> _Round:
        """Poll until nobody is late or the time is up, and show the progress. Return the last round."""
        deadline, shown, shown_at = monotonic() + seconds, "", -PRINT_SECONDS
        while (present := poll()).late and (now := monotonic()) < deadline:
            text = f"{title}. Ready agents: {', '.join(present.counts) or 'unknown'}"
            text = _listed(text, [*present.late[:3], *(["..."] if present.late[3:] else ())])
            if text != shown and now >= shown_at + PRINT_SECONDS:
                self._call.print_error(text)
                shown, shown_at = text, now
            sleep(POLL_SECONDS)
        return present

    def _secondaries(self, primary: Mapping[str, Any], present: _Round) -> Iterator[tuple[str, Mapping[str, Any]]]:
        """Yield the name and the progress of each other datacenter of the mesh. Add those that fail to the late."""
        for name in primary["OtherDatacenters"] or ():
            try:
                progress = self._progress(name)
            except ApiError as error:
                if "Connect must be enabled" not in str(error):
                    present.late.append(f"{name}: {error}")
                continue
            if progress["TrustDomain"] in ("", primary["TrustDomain"]):  # otherwise it has another mesh
                yield name, progress

    def _progress(self, datacenter: str) -> Mapping[str, Any]:
        return self._client.call("GET", _ROTATION, {"dc": datacenter} if datacenter else {}).fields()

    def _first_progress(self, datacenter: str) -> Mapping[str, Any]:
        """Return the progress of a datacenter. @raise Failed: it does not respond, or a server cannot drop roots."""
        try:
            progress = self._progress(datacenter)
        except ApiError as error:
            if is_unknown_method(error) or (isinstance(error, StatusError) and error.status == 404):
                _require_upgraded(self._older_members() or ["this agent, or one of its servers"])
            raise Failed(f"Error reading the state of the CA: {error}") from None
        _require_upgraded(progress["OlderServers"])
        return progress

    def _older_members(self) -> list[str]:
        """Return the servers in the agent's pool that cannot drop roots, as far as the token may see them."""
        members = self._client.call("GET", "/v1/agent/members", error_prefix="Error listing the servers").json()
        servers = [one for one in members or () if one["Tags"].get("role") == "consul" and one["Status"] != _LEFT]
        return sorted(one["Name"] for one in servers if release_of(one["Tags"].get("build", "")) < OLDEST_RELEASE)


def _require_upgraded(older_servers: Iterable[str] | None) -> None:
    if older_servers:
        raise Failed(
            "Servers of Consul cannot drop old roots. Upgrade these first, or remove those that are lost:"
            f" {', '.join(older_servers)}"
        )


def _is_refusal(error: ApiError) -> bool:
    """Return whether a request was certainly not carried out, and would be refused again."""
    return isinstance(error, StatusError) and error.status in (400, 403)


def _listed(title: str, lines: Iterable[str]) -> str:
    return "\n  ".join([title, *lines])
