"""
Find the addresses for entries of C{retry_join} that are not addresses: C{exec=PROGRAM arguments} runs a program that
prints them, and C{provider=NAME key=value} calls a plugin.

Source: the documentation of Consul's cloud auto-join and of go-netaddrs.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from twisted.internet.defer import CancelledError, Deferred

from txconsul.agent.checks.output_limits import OutputTail
from txconsul.agent.checks.programs import Program, Start
from txconsul.agent.joining.auto_join_settings import BadAutoJoinSettings, format_settings
from txconsul.agent.joining.auto_join_settings import parse as parse_settings
from txconsul.agent.joining.provider_plugins import find_provider
from txconsul.agent.monitoring.debug_config import without_secrets
from txconsul.basics.credentials import hide_credentials
from txconsul.errors import TxconsulError, Unavailable
from txconsul.gossip.addresses import BadAddress, address_of, parse
from txconsul.interfaces import INetwork
from txconsul.providers.plugin_calls import PluginCaller, PluginTimedOut
from txconsul.system.private_files import unnamed_file
from txconsul.system.process.child_processes import CannotStartProgram
from txconsul.system.process.plugin_loading import PluginError

#: Timeout for a program or a provider, so that one that hangs does not block the other entries.
SECONDS_MAX = 60.0
#: Maximum size of a program's output: the addresses of ten thousand agents.
OUTPUT_BYTES_MAX = 1 << 19
#: Bytes of a program's error output that are logged.
ERROR_BYTES_MAX = 1024

_PROGRAM = "exec="
_PROVIDER = "provider="


class CannotDiscover(Unavailable):
    """No addresses could be found. The message has the reason."""


def redact_entry(text: str) -> str:
    """
    Format an entry of C{retry_join} for the log, without secrets.

    >>> redact_entry("provider=aws region=x secret_access_key=y")
    'provider=aws region=x secret_access_key=hidden'
    """
    if not is_discovered(text):
        return text
    if text.startswith(_PROGRAM):
        return " ".join(without_secrets(text.split(), "RetryJoinLAN"))
    try:
        return format_settings(without_secrets(parse_settings(text)))
    except BadAutoJoinSettings:
        return f"{_PROVIDER}..."


def _credentials_in(settings: dict[str, str]) -> list[str]:
    """Return the values of a provider's settings whose names are those of secrets. C{tag_key} is none."""
    shown = without_secrets(settings)
    return [value for key, value in settings.items() if shown[key] != value and key != "tag_key"]


def is_discovered(text: str) -> bool:
    """Return whether the entry needs a program or a provider."""
    return text.startswith(_PROGRAM) or _PROVIDER in text


class Discovery:
    """
    Runs programs and calls providers.

    @param start: starts programs; see L{txconsul.agent.checks.programs.program_starter}.
    @param plugins: those that a program gave to its agent.
    """

    def __init__(self, network: INetwork, start: Start, plugins: tuple[object, ...] = ()) -> None:
        self._plugins = plugins
        self._network = network
        self._start = start

    def find(self, text: str) -> Deferred[list[str]]:
        """
        Return the addresses for one entry.

        @return: a Deferred firing with strings for L{parse}; it fails with L{CannotDiscover}.
        """
        return Deferred.fromCoroutine(
            self._run_program(text) if text.startswith(_PROGRAM) else self._call_provider(text)
        )

    async def _call_provider(self, text: str) -> list[str]:
        """Return the addresses that the plugin of a C{provider=NAME} entry finds."""
        try:
            settings = parse_settings(text)
        except BadAutoJoinSettings as error:
            raise CannotDiscover(f"discover: {error}") from None
        name = settings.pop("provider", "")
        if not name:
            raise CannotDiscover("discover: no provider")
        try:
            provider = find_provider(name, self._plugins)
        except PluginError as error:
            raise CannotDiscover(f"discover: {error}") from None
        if provider is None:
            raise CannotDiscover(f"discover: unknown provider {name}")
        hide, network = partial(hide_credentials, credentials=_credentials_in(settings)), self._network
        caller = PluginCaller(f"the address provider {name!r}", provider, (ValueError,), hide=hide, log=None)
        try:
            found = await caller.wait(network.clock, SECONDS_MAX, provider, "addresses", settings, network)
        except PluginTimedOut:
            raise CannotDiscover(f"discover-{name}: no response within {SECONDS_MAX:.0f} s") from None
        except (TxconsulError, ValueError, CancelledError) as error:
            reason = " ".join(hide(str(error)).split()) or type(error).__name__
            raise CannotDiscover(f"discover-{name}: {reason}") from None
        if not isinstance(found, Iterable):
            raise CannotDiscover(f"discover-{name}: {caller.label} returned {type(found).__name__}, not a list")
        return list(found)

    async def _run_program(self, text: str) -> list[str]:
        """Return the addresses that the program of an C{exec=PROGRAM} entry prints."""
        arguments = text.removeprefix(_PROGRAM).split()
        if not arguments:
            raise CannotDiscover("exec= names no program")
        output = OutputTail(OUTPUT_BYTES_MAX)
        with unnamed_file() as errors:
            try:
                program = self._start(arguments, output, stderr=errors)
            except CannotStartProgram as error:
                raise CannotDiscover(f"Error retrieving addresses on running the executable. {error}") from None
            code = await self._wait_for_exit(program)
            errors.seek(0)
            problem = errors.read(ERROR_BYTES_MAX).decode("utf-8", "replace").strip()
        if code != 0:
            end = "was ended by a signal" if code is None else f"failed with exit code {code}"
            raise CannotDiscover(f"executable {end}: {problem}")
        if problem:
            raise CannotDiscover(f"Error retrieving addresses on running the executable. Details: {problem}")
        if output.size > OUTPUT_BYTES_MAX:
            raise CannotDiscover(f"executable printed more than {OUTPUT_BYTES_MAX} bytes")
        addresses = [word[1:-1] if word[0] == word[-1] == '"' else word for word in output.text().split()]
        if not addresses:
            raise CannotDiscover("Error retrieving addresses. The executable printed none")
        for word in addresses:
            if not _is_address(word):
                raise CannotDiscover(f"executable returned invalid IP address: {word}")
        return addresses

    async def _wait_for_exit(self, program: Program) -> int | None:
        """Return the exit code when the program has ended. A program that exceeds the timeout is terminated."""
        ended: Deferred[int | None] = Deferred(lambda _: program.kill())
        program.ended.addCallback(lambda code: None if ended.called else ended.callback(code))
        return await ended.addTimeout(SECONDS_MAX, self._network.clock, _program_timed_out)


def _program_timed_out(result: object, seconds: float) -> None:
    raise CannotDiscover(f"executable took longer than {seconds:.0f} s")


def _is_address(word: str) -> bool:
    try:
        return address_of(parse(word, 0).host) is not None
    except BadAddress:
        return False
