"""
C{service-intentions} entries: the intentions for one destination.

Source: Consul's documentation of service intentions; Consul's type ServiceIntentionsConfigEntry.
"""

from __future__ import annotations

from typing import Annotated, ClassVar

from msgspec.structs import replace

from txconsul.basics.steps import Steps, finish
from txconsul.errors import InvalidRequest, several
from txconsul.language.go.quote import quote
from txconsul.records.base import OMIT_JSON, TIME, Record
from txconsul.records.config_entry.base import ConfigEntry, check_meta, refuse
from txconsul.records.config_entry.headers import check_methods, check_paths

_DESCRIPTION_BYTES_MAX = 512
#: Sources validated in one step.
STEP_SOURCES = 100
_DECISIONS = ("allow", "deny")


class IntentionJWTClaimVerification(Record, frozen=True):
    """A required claim: the value at a path of keys must be this text, or a list that contains it."""

    path: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    value: Annotated[str, OMIT_JSON] = ""


class IntentionJWTProvider(Record, frozen=True):
    """The name of a C{jwt-provider} entry, and the required claims."""

    name: Annotated[str, OMIT_JSON] = ""
    verify_claims: Annotated[tuple[IntentionJWTClaimVerification | None, ...] | None, OMIT_JSON] = None


class IntentionJWTRequirement(Record, frozen=True):
    """Requires a token from one of these providers."""

    providers: Annotated[tuple[IntentionJWTProvider | None, ...] | None, OMIT_JSON] = None

    def check(self) -> None:
        """@raise InvalidRequest: a provider has no name."""
        nameless = [provider for provider in self.providers or () if provider is not None and not provider.name]
        if nameless:
            raise InvalidRequest(several(["JWT provider name is required"] * len(nameless)))


class IntentionHTTPHeaderPermission(Record, frozen=True):
    """Matches a header; at most one of the conditions is given. C{invert} negates it."""

    contains: Annotated[str, OMIT_JSON] = ""
    exact: Annotated[str, OMIT_JSON] = ""
    ignore_case: Annotated[bool, OMIT_JSON] = False
    invert: Annotated[bool, OMIT_JSON] = False
    name: str = ""
    prefix: Annotated[str, OMIT_JSON] = ""
    present: Annotated[bool, OMIT_JSON] = False
    regex: Annotated[str, OMIT_JSON] = ""
    suffix: Annotated[str, OMIT_JSON] = ""


class IntentionHTTPPermission(Record, frozen=True):
    """Matches an HTTP request: all conditions must be true. At most one of the paths is given."""

    header: Annotated[tuple[IntentionHTTPHeaderPermission, ...] | None, OMIT_JSON] = None
    methods: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    path_exact: Annotated[str, OMIT_JSON] = ""
    path_prefix: Annotated[str, OMIT_JSON] = ""
    path_regex: Annotated[str, OMIT_JSON] = ""


class IntentionPermission(Record, frozen=True):
    """Whether matching requests are allowed."""

    action: str = ""
    http: Annotated[IntentionHTTPPermission | None, OMIT_JSON] = None
    jwt: Annotated[IntentionJWTRequirement | None, OMIT_JSON] = None


class SourceIntention(Record, frozen=True):
    """
    The intention for one source.

    @ivar action: C{allow} or C{deny}; empty if C{permissions} decide, of which the first matching one counts.
    @ivar name: of the service; C{*} for all.
    @ivar precedence: computed from the names; of the matching intentions, the highest one counts.
    The C{legacy_...} fields are those of intentions that were created with the legacy API and have an id.
    """

    action: Annotated[str, OMIT_JSON] = ""
    description: Annotated[str, OMIT_JSON] = ""
    legacy_create_time: Annotated[bytes | None, OMIT_JSON, TIME] = None
    legacy_id: Annotated[str, OMIT_JSON] = ""
    legacy_meta: Annotated[dict[str, str] | None, OMIT_JSON] = None
    legacy_update_time: Annotated[bytes | None, OMIT_JSON, TIME] = None
    name: str = ""
    peer: Annotated[str, OMIT_JSON] = ""
    permissions: Annotated[tuple[IntentionPermission | None, ...] | None, OMIT_JSON] = None
    precedence: int = 0
    sameness_group: Annotated[str, OMIT_JSON] = ""
    type: str = ""


class ServiceIntentionsConfigEntry(ConfigEntry, frozen=True):
    """The intentions for a service; for the name C{*}, for all."""

    KIND: ClassVar[str] = "service-intentions"
    READ: ClassVar[str] = "intention"
    WRITE: ClassVar[str] = "intention"

    jwt: Annotated[IntentionJWTRequirement | None, OMIT_JSON] = None
    kind: str = ""
    name: str = ""
    sources: tuple[SourceIntention | None, ...] | None = None

    def normalize(self, legacy: bool = False) -> ServiceIntentionsConfigEntry:
        """
        Sort the sources by precedence, highest first.

        @param legacy: whether the entry is written with the legacy API. Otherwise its fields are dropped.
        """
        sources = [self._source(source, legacy) for source in self.sources or () if source is not None]
        sources.sort(key=lambda source: -source.precedence)
        return replace(self, kind=self.KIND, sources=None if self.sources is None else tuple(sources))

    def _source(self, source: SourceIntention, legacy: bool) -> SourceIntention:
        return replace(
            source,
            type=source.type or "consul",
            precedence=(6 if self.name == "*" else 9) - (source.name == "*"),
            legacy_id=source.legacy_id if legacy else "",
            legacy_create_time=source.legacy_create_time if legacy else None,
            legacy_update_time=source.legacy_update_time if legacy else None,
            legacy_meta=source.legacy_meta or {} if legacy else source.legacy_meta,
            permissions=source.permissions
            and tuple([_uppercase_methods(permission) for permission in source.permissions if permission is not None]),
        )

    def inherit_from(self, previous: ServiceIntentionsConfigEntry) -> ServiceIntentionsConfigEntry:
        """Return this entry with the creation times of the previous sources, whose legacy IDs must not change."""
        if not any(source.legacy_id for source in self.sources or () if source is not None):
            return self
        previous_sources = [source for source in previous.sources or () if source is not None]
        previous_ids = {(source.peer, source.name): source.legacy_id for source in previous_sources}
        create_times = {
            source.legacy_id: source.legacy_create_time
            for source in previous_sources
            if source.legacy_id and source.legacy_create_time
        }
        sources = []
        for at, source in enumerate(self.sources or ()):
            if source is not None and source.legacy_id:
                previous_id = previous_ids.get((source.peer, source.name), source.legacy_id)
                if previous_id != source.legacy_id:
                    other = " to a different value" if previous_id else ""
                    raise InvalidRequest(f"Sources[{at}].LegacyID: cannot set this field{other}")
                source = replace(source, legacy_create_time=create_times.get(previous_id, source.legacy_create_time))
            sources.append(source)
        return replace(self, sources=None if self.sources is None else tuple(sources))

    def validate(self, legacy: bool = False) -> None:
        """
        @param legacy: whether the entry is written with the legacy API.
        @raise InvalidRequest: the entry is invalid; only the first problem is reported.
        """
        finish(self.validate_in_steps(legacy))

    def validate_in_steps(self, legacy: bool = False) -> Steps[None]:
        """Validate the entry in steps, because it may have many sources."""
        if not self.name:
            raise InvalidRequest("Name is required")
        if self.name != "*" and "*" in self.name:
            raise InvalidRequest(_PARTLY_WILD)
        if self.jwt is not None:
            self.jwt.check()
        if legacy and self.meta:
            raise InvalidRequest("Meta must be omitted for legacy intention writes")
        refuse(check_meta(self.meta))
        if not self.sources:
            raise InvalidRequest("At least one source is required")
        seen = set()
        for at, source in enumerate([source for source in self.sources if source is not None]):
            _check_source(f"Sources[{at}]", source, wild=self.name == "*", legacy=legacy)
            if (source.peer, source.name) in seen:
                peer = f"peer({quote(source.peer)}) " if source.peer else ""
                raise InvalidRequest(f"Sources[{at}] defines {peer}{quote(source.name)} more than once")
            seen.add((source.peer, source.name))
            if len(seen) % STEP_SOURCES == 0:
                yield


_PARTLY_WILD = "Name: wildcard character '*' cannot be used with partial values"


def _uppercase_methods(permission: IntentionPermission) -> IntentionPermission:
    http = permission.http
    if http is None or not http.methods:
        return permission
    return replace(permission, http=replace(http, methods=tuple([method.upper() for method in http.methods])))


def _legacy_problem(source: SourceIntention) -> str:
    """Return why a source is invalid for the legacy API, or an empty text."""
    if source.peer:
        return ".Peer cannot be set by legacy intentions"
    problems = check_meta(source.legacy_meta)
    if problems:
        return f".{problems[0]}"
    for name, field_value in (
        ("LegacyCreateTime", source.legacy_create_time),
        ("LegacyUpdateTime", source.legacy_update_time),
        ("LegacyID", source.legacy_id),
    ):
        if not field_value:
            return f".{name} must be set"
    return "" if source.action in _DECISIONS else ".Action must be set to 'allow' or 'deny'"


def _check_source(where: str, source: SourceIntention, wild: bool, legacy: bool) -> None:
    """
    @param wild: whether the entry is for all services.
    @param legacy: whether it is written with the legacy API.
    """
    permissions = [permission for permission in source.permissions or () if permission is not None]
    problem = ""
    if not source.name:
        problem = ".Name is required"
    elif source.sameness_group:
        problem = ".SamenessGroup: Sameness groups are a Consul Enterprise feature. "
    elif source.name != "*" and "*" in source.name:
        problem = f".{_PARTLY_WILD}"
    elif "*" in source.peer:
        problem = ".Peer: cannot use wildcard '*' in peer"
    elif len(source.description.encode("utf-8", "surrogateescape")) > _DESCRIPTION_BYTES_MAX:
        problem = f".Description exceeds maximum length {_DESCRIPTION_BYTES_MAX}"
    elif legacy and _legacy_problem(source):
        problem = _legacy_problem(source)
    elif source.legacy_meta and not legacy:
        problem = ".LegacyMeta must be omitted"
    elif not permissions and source.action not in _DECISIONS:
        problem = ".Action must be set to 'allow' or 'deny'"
    elif permissions and source.action:
        problem = ".Action must be omitted if Permissions are specified"
    elif permissions and wild:
        problem = ".Permissions cannot be specified on intentions with wildcarded destinations"
    elif source.type != "consul":
        problem = ".Type must be set to 'consul'"
    if problem:
        raise InvalidRequest(where + problem)
    for at, permission in enumerate(permissions):
        _check_permission(f"{where}.Permissions[{at}]", permission)


def _check_permission(where: str, permission: IntentionPermission) -> None:
    if permission.action not in _DECISIONS:
        raise InvalidRequest(f"{where}.Action must be set to 'allow' or 'deny'")
    where, http = f"{where}.HTTP", permission.http
    if http is None:
        raise InvalidRequest(f"{where} is required")
    path_count = check_paths(where, http.path_exact, http.path_prefix, http.path_regex)
    for at, header in enumerate(http.header or ()):
        text_matches = (header.exact, header.prefix, header.suffix, header.contains)
        if not header.name:
            raise InvalidRequest(f"{where}.Header[{at}] missing required Name field")
        if sum(map(bool, (header.present, header.regex, *text_matches))) != 1:
            raise InvalidRequest(
                f"{where}.Header[{at}] should only contain one of Present, Exact, Prefix, Suffix, Contains, or Regex"
            )
        if header.ignore_case and not any(text_matches):
            raise InvalidRequest(
                f"{where}.Header[{at}] should set one of Exact, Prefix, Suffix, or Contains when using IgnoreCase"
            )
    check_methods(f"{where}.", http.methods)
    if not (path_count or http.header or http.methods):
        raise InvalidRequest(f"{where} should not be empty")
    if permission.jwt is not None:
        permission.jwt.check()
