"""Run iptables or nft, in this network namespace or in another one."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Mapping

from txconsul.cli.command_call import Failed, failing, failing_on_os_error
from txconsul.cli.commands.mesh.redirection_rules import (
    NFT_DUAL_TABLE,
    NFT_TABLE,
    Redirection,
    iptables_removal,
    iptables_script,
    nft_removal,
    nft_script,
)
from txconsul.system.paths import exists

IPTABLES, NFTABLES = "iptables", "nftables"
#: The program of each firewall, the preferred one first.
_PROGRAMS = {IPTABLES: "iptables", NFTABLES: "nft"}
#: The programs of iptables, with their versions of IP.
_VERSIONS = {IPTABLES: 4, "ip6tables": 6}
#: How long iptables waits for the lock that another process holds, in seconds.
_WAIT = ("--wait", "30")
#: The scope of a global address in /proc/net/if_inet6.
_GLOBAL_SCOPE = "00"


class Firewall:
    """
    The firewall of one network namespace.

    @ivar name: L{IPTABLES} or L{NFTABLES}.
    """

    def __init__(self, name: str, namespace: str, environment: Mapping[str, str]) -> None:
        """
        @param name: empty for the one that is installed.
        @param namespace: its path; empty for that of this process.
        @raise Failed: there is no such firewall or namespace.
        """
        self._namespace = namespace
        self._environment = dict(environment)
        if name and name not in _PROGRAMS:
            raise Failed(f"-firewall must be {IPTABLES} or {NFTABLES}, not {name!r}")
        with failing(f"-netns {namespace}", OSError):
            if namespace and not exists(namespace):
                raise Failed(f"-netns {namespace}: there is no such file. It must be a path such as /var/run/netns/web")
        installed = [firewall for firewall, program in _PROGRAMS.items() if self._find(program)]
        if not name and not installed:
            raise Failed("neither iptables nor nft is in the PATH")
        self.name = name or installed[0]

    def script(self, redirection: Redirection) -> str:
        """The rules as input for the firewall's programs."""
        places = self._places(redirection)
        scripts = [_script(place, redirection, "") for place in places]
        return scripts[0] + "".join(
            [f"# {place}\n{script}" for place, script in zip(places[1:], scripts[1:], strict=True)]
        )

    def apply(self, redirection: Redirection) -> None:
        """
        Replace the rules of an earlier run, also those in the other firewall and for the other family.

        @raise Failed: a program is missing or fails.
        """
        places = self._places(redirection)
        listings = {place: self._list(place) if place in _VERSIONS else "" for place in places}
        for place, current_rules in listings.items():
            self._load(place, _script(place, redirection, current_rules))
        for other_place in (*_VERSIONS, NFT_TABLE, NFT_DUAL_TABLE):
            if other_place not in places and (removal_script := self._removal(other_place)):
                self._load(other_place, removal_script)

    def _places(self, redirection: Redirection) -> list[str]:
        """Where the rules go: programs of iptables, or a table of nftables."""
        if self.name == IPTABLES:
            return [*_VERSIONS] if redirection.dual_stack else [IPTABLES]
        return [NFT_DUAL_TABLE if redirection.dual_stack else NFT_TABLE]

    def has_ipv6(self) -> bool:
        """Whether the namespace has a global IPv6 address."""
        try:
            addresses = self._run("cat", "/proc/net/if_inet6")
        except Failed:  # the kernel has no IPv6
            return False
        return any(line.split()[3:4] == [_GLOBAL_SCOPE] for line in addresses.splitlines())

    def _removal(self, place: str) -> str:
        """The script that removes an earlier run's rules; empty if there are none."""
        try:
            present = self._list(place)
        except Failed:  # the table or the program does not exist, or the kernel lacks this firewall
            return ""
        return iptables_removal(present) if place in _VERSIONS else nft_removal(place)

    def _list(self, place: str) -> str:
        if place in _VERSIONS:
            return self._run(place, *_WAIT, "-t", "nat", "-S")
        return self._run("nft", "list", "table", *place.split())

    def _load(self, place: str, script: str) -> None:
        command = (f"{place}-restore", *_WAIT, "--noflush") if place in _VERSIONS else ("nft", "-f", "-")
        self._run(*command, script=script)

    def _find(self, program: str) -> str | None:
        return shutil.which(program, path=self._environment.get("PATH", ""))

    def _require(self, program: str) -> str:
        path = self._find(program)
        if path is None:
            raise Failed(f"{program} is not in the PATH")
        return path

    def _run(self, program: str, *arguments: str, script: str = "") -> str:
        """Run a program in the namespace, and return its output."""
        command = [self._require(program), *arguments]
        if self._namespace:
            command = [self._require("nsenter"), f"--net={self._namespace}", "--", *command]
        with failing_on_os_error(f"cannot run {command[0]}"):
            ended = subprocess.run(
                command, input=script, env=self._environment, capture_output=True, text=True, errors="surrogateescape"
            )
        if ended.returncode == 0:
            return ended.stdout
        message = f"{' '.join(command)} failed with status {ended.returncode}: {ended.stderr.strip()}"
        if "Permission denied" in message or "Operation not permitted" in message:
            capabilities = "CAP_NET_ADMIN and CAP_SYS_ADMIN" if self._namespace else "CAP_NET_ADMIN"
            message += f"\nThis command needs root, or {capabilities}."
        raise Failed(message)


def _script(place: str, redirection: Redirection, present: str) -> str:
    """@param present: the rules of iptables."""
    return iptables_script(redirection, present, _VERSIONS[place]) if place in _VERSIONS else nft_script(redirection)
