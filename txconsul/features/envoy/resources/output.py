"""
Collects a proxy's resources in parts, so that a change rebuilds only the parts that it touches.

A part is one call of a function, C{out.part(build, name, *arguments)}. The function adds resources and further parts to
the L{Output} that it gets, and may return a value. It is called again only if its arguments or the proxy's options are
no longer equal, so it must use nothing else, and nobody may change an argument later. Proxies with equal parts share
them. An exception costs only its part.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Concatenate, NamedTuple
from weakref import WeakValueDictionary

from txconsul.basics.steps import Steps
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, FILTER, LISTENER, NAMES, ROUTE, SECRET, Message
from txconsul.connect.proxies.errors import BadSetting
from txconsul.features.envoy.resources.proxy_options import ProxyOptions
from txconsul.features.envoy.resources.resource import Resource, Resources, encode_resource, kept_resource

#: The function and the name of a part.
_Key = tuple[Callable[..., object], str]
#: The parts that any proxy of the agent uses, by key and number of the variant.
SharedParts = WeakValueDictionary[tuple[_Key, int], "Output"]

#: How many parts with one key and different arguments are shared.
_VARIANTS_MAX = 4
_CLOSED, _MISSING, _PROBLEM, _UNREACHABLE = "closed", "missing", "problem", "unreachable"
_DENIED, _CALLED, _SKIPPED = "denied", "called", "skipped"
_INVALID = "invalid value: "


class ProxyResources(NamedTuple):
    """
    The resources of a proxy, and what the log says about them.

    @ivar closed: the listeners that stay closed, with the reasons.
    @ivar missing: the settings that are not supported.
    @ivar problems: invalid values, with what is left out because of them.
    @ivar faults: the exceptions that are not a user's mistake, by what was being built.
    @ivar unreachable: the upstreams that need a part of the mesh which does not exist.
    @ivar denied: the services that deny requests because a JWT provider cannot be used.
    @ivar called: the names of the clusters that filters call.
    @ivar skipped: a sentence for each extension, or variable of one, without which the proxy runs.
    """

    resources: Resources
    closed: list[str]
    missing: list[str]
    problems: list[str]
    faults: dict[str, Exception]
    unreachable: list[str]
    denied: list[str]
    called: list[str]
    skipped: list[str]


class Output:
    """The resources of one part, including those of the parts in it."""

    __slots__ = (
        *("__weakref__", "_arguments", "_earlier", "_faults", "_notes", "_parts", "_resources"),
        *("_runners", "_shared", "_steps", "_value", "options"),
    )

    def __init__(self, options: ProxyOptions, shared: SharedParts, earlier: Output | None = None) -> None:
        """@param earlier: its previous version, whose parts are used again."""
        self.options = options
        self._shared = shared
        self._earlier = {} if earlier is None else earlier._parts
        self._parts: dict[_Key, Output] = {}
        self._resources: list[Resource] = []
        self._notes: list[tuple[str, str]] = []
        self._faults: dict[str, Exception] = {}
        self._arguments: object = None
        self._value: Any = None
        #: The remaining work, and the number of proxies that wait for it. Each of them takes the next step.
        self._steps: Steps[object] | None = None
        self._runners = 0

    # ---- for builders ----

    def add(
        self, type_url: str, message: Message, *, authorizes: bool = False, healthy_behind: frozenset[str] | None = None
    ) -> None:
        """
        Add a resource. Every resource passes here, and is a message until then.

        @param authorizes: whether it is a listener that applies intentions, or has their rules.
        @param healthy_behind: the healthy instances behind a cluster's gateways, if its connections depend on them.
        """
        extensions = self.options.extensions
        try:
            changed = message if extensions is None else extensions.apply(self, type_url, message, authorizes)
            if changed is not None:
                resource = encode_resource(type_url, changed, authorizes=authorizes)
                if type_url == LISTENER and changed is not message and extensions and extensions.restrict_outbound:
                    resource = resource._replace(is_restricted=True)
                if type_url == LISTENER and extensions:
                    resource = resource._replace(optional_logs=extensions.optional_logs(resource.data))
                if healthy_behind is not None:
                    resource = resource._replace(healthy_behind=healthy_behind)
                self._resources.append(resource)
        except Exception as error:
            name = message.get("name") or message.get("cluster_name", "")
            if type_url == LISTENER:
                self.closed(name, self.reason(f"listener {name}", error, _INVALID))
            else:
                self._leave_out(f"{NAMES[type_url]} {name}", error)

    def keep(self, type_url: str, name: str) -> None:
        """Leave a resource as Envoy has it: it is neither sent nor removed."""
        self._resources.append(kept_resource(type_url, name))

    def calls(self, *clusters: str) -> None:
        """Note that a filter calls these clusters, so that they outlast the filter while its connections drain."""
        self._notes += [(_CALLED, name) for name in clusters]

    def closed(self, listener: str, why: str) -> None:
        """Log that a listener stays closed."""
        self._notes.append((_CLOSED, f"{listener}: {why}"))

    def missing(self, setting: str) -> None:
        """Log that a setting has no effect."""
        self._notes.append((_MISSING, setting))

    def skipped(self, extension: str, why: str) -> None:
        """Log that an extension cannot be applied. The doctor gets only its name, since C{why} may quote settings."""
        self.missing(f"extension {extension} is skipped: {why}")
        self._notes.append((_SKIPPED, f"the extension {extension} is skipped"))

    def sent_as_text(self, extension: str, variable: str, envoy_version: str) -> None:
        """Tell the log and the doctor that Envoy lacks a variable in a header of an extension."""
        text = f"the extension {extension} sends the variable {variable} as text, since it needs a later Envoy than "
        self._notes += [(kind, text + envoy_version) for kind in (_MISSING, _SKIPPED)]

    def problem(self, text: str) -> None:
        """Log an invalid value, and what is left out because of it."""
        self._notes.append((_PROBLEM, text))

    def unreachable(self, text: str) -> None:
        """Note that no route reaches an upstream."""
        self._notes.append((_UNREACHABLE, text))

    def denied(self, text: str) -> None:
        """Note that a service denies requests that its intentions would allow. The text quotes no setting."""
        self._notes.append((_DENIED, text))

    def reason(self, subject: str, error: Exception, prefix: str = "") -> str:
        """
        Return why something could not be built. Anything but L{BadSetting} is also logged as a fault.

        @param prefix: for the text of a L{BadSetting}.
        """
        if isinstance(error, BadSetting):
            return f"{prefix}{error}"
        self._faults[subject] = error
        return f"internal error: {error!r}"

    def part[**P, T](
        self, build: Callable[Concatenate[Output, P], T], name: str, /, *arguments: P.args, **keywords: P.kwargs
    ) -> T | None:
        """
        Add a part that is built in one step.

        @param name: tells apart the parts of one function; also for the log.
        @return: the result of C{build}; None if it failed.
        """
        part, is_new = self._find((build, name), (self.options, arguments, keywords))
        if is_new:
            try:
                part._value = build(part, *arguments, **keywords)
            except Exception as error:
                part._fail(name, error)
            part._earlier = {}
        value: T | None = self._include((build, name), part)
        return value

    def part_in_steps[**P, T](
        self, build: Callable[Concatenate[Output, P], Steps[T]], name: str, /, *arguments: P.args, **keywords: P.kwargs
    ) -> Steps[T | None]:
        """Like L{part}, for a generator."""
        part, is_new = self._find((build, name), (self.options, arguments, keywords))
        if is_new:
            part._steps = build(part, *arguments, **keywords)
        if part._steps is not None:
            yield from part._run(name)
        value: T | None = self._include((build, name), part)
        return value

    # ---- for the stream ----

    def finish(self) -> ProxyResources:
        """Return all that was added. Of resources with one name, the last counts."""
        self._earlier = {}
        urls = (CLUSTER, ENDPOINT, FILTER, LISTENER, ROUTE, SECRET)
        resources: dict[str, dict[str, Resource]] = {url: {} for url in urls}
        for resource in self._resources:
            resources[resource.type_url][resource.name] = resource
        notes: dict[str, list[str]] = {
            kind: [] for kind in (_CLOSED, _MISSING, _PROBLEM, _UNREACHABLE, _DENIED, _CALLED, _SKIPPED)
        }
        for kind, text in dict.fromkeys(self._notes):
            notes[kind].append(text)
        return ProxyResources(
            resources,
            notes[_CLOSED],
            notes[_MISSING],
            notes[_PROBLEM],
            self._faults,
            notes[_UNREACHABLE],
            notes[_DENIED],
            notes[_CALLED],
            notes[_SKIPPED],
        )

    # ---- reuse ----

    def _find(self, key: _Key, arguments: object) -> tuple[Output, bool]:
        """Return the part with these arguments, and whether it has yet to be built."""
        earlier = self._earlier.get(key)
        if earlier is not None and earlier._arguments == arguments:
            return earlier, False
        free_variant = _VARIANTS_MAX - 1
        for variant in range(_VARIANTS_MAX):
            shared = self._shared.get((key, variant))
            if shared is None:
                free_variant = min(free_variant, variant)
            elif shared._arguments == arguments:
                return shared, False
        part = self._shared[key, free_variant] = Output(self.options, self._shared, earlier)
        part._arguments = arguments
        return part, True

    def _include(self, key: _Key, part: Output) -> Any:
        self._parts[key] = part
        self._resources += part._resources
        self._notes += part._notes
        self._faults |= part._faults
        return part._value

    def _run(self, name: str) -> Steps[None]:
        self._runners += 1
        try:
            while self._steps is not None:
                try:
                    next(self._steps)
                except StopIteration as end:
                    self._value, self._steps, self._earlier = end.value, None, {}
                except Exception as error:
                    self._steps, self._earlier = None, {}
                    self._fail(name, error)
                else:
                    yield
        finally:
            self._runners -= 1
            if self._steps is not None and not self._runners:  # nobody needs it any more, and it is a reference cycle
                self._steps = self._arguments = None

    def _fail(self, name: str, error: Exception) -> None:
        """Leave out this part. A fault of ours also costs no more, since it must not hold back new intentions."""
        self._resources.clear()
        self._leave_out(name, error)

    def _leave_out(self, name: str, error: Exception) -> None:
        why = self.reason(name, error, _INVALID)
        if isinstance(error, BadSetting):
            self.problem(f"{name} is left out: {why}")
