"""Convert the definitions of configuration files to records, and check them before any of them takes effect."""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Iterable, Mapping
from typing import Any, NamedTuple, TypeVar

from txconsul.agent.definitions.conversion import from_configuration
from txconsul.agent.definitions.sidecar import SUFFIX, checks_of
from txconsul.agent.local.registration_rules import vet_runnable
from txconsul.driver import finish
from txconsul.errors import InvalidRequest, TxconsulError
from txconsul.language.go.quote import quote
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.services import CheckType, ServiceDefinition

T = TypeVar("T")


class Configured(NamedTuple):
    """
    Services with their checks and sidecars, and separate checks.

    @ivar service_ids: the IDs of the services and their sidecars.
    """

    services: list[ServiceDefinition]
    checks: list[CheckDefinition]
    service_ids: set[str]


def configured(
    services: Iterable[Mapping[str, Any]],
    checks: Iterable[Mapping[str, Any]],
    elsewhere: Collection[str],
    vet: Callable[[CheckType], object],
    warn: Callable[[str], object] | None = None,
) -> Configured:
    """Run L{convert_in_steps} at once."""
    return finish(convert_in_steps(services, checks, elsewhere, vet, warn))


def convert_in_steps(
    services: Iterable[Mapping[str, Any]],
    checks: Iterable[Mapping[str, Any]],
    elsewhere: Collection[str],
    vet: Callable[[CheckType], object],
    warn: Callable[[str], object] | None = None,
) -> Generator[None, None, Configured]:
    """
    Convert definitions that passed the checks of the configuration parser, one in each step.

    @param elsewhere: ids of other existing services, which checks may belong to.
    @param vet: raises L{TxconsulError} for an invalid check.
    @param warn: called for each check whose service does not exist, which is left out; without it, this is an error.
    @raise TxconsulError: of the same class, or L{InvalidRequest} for a service; the text has its name and the reason.
    """
    found = Configured([], [], set())
    each_service, each_check = _Once("service"), _Once("check")
    for values in services:
        yield
        service = from_configuration(ServiceDefinition, values)
        found.services.append(service)
        subject = f"service {quote(service.name)}"
        _vet(vet_runnable, service, subject)
        id = service.id or service.name
        each_service.see(id, service, subject)
        nested = None if service.connect is None else service.connect.sidecar_service
        found.service_ids.update((id,) if nested is None else (id, f"{id}{SUFFIX}"))
        for check in (*checks_of(service), *(() if nested is None else checks_of(nested))):
            _vet(vet, check, subject)
            if check.check_id:
                each_check.see(check.check_id, (id, check), subject)
    for values in checks:
        yield
        standing = from_configuration(CheckDefinition, values)
        subject = f"check '{standing.name}'"
        if (
            standing.service_id
            and standing.service_id not in found.service_ids
            and standing.service_id not in elsewhere
        ):
            problem = f"Failed to register {subject}: ServiceID {quote(standing.service_id)} does not exist"
            if warn is None:
                raise InvalidRequest(problem)
            warn(problem)
            continue
        found.checks.append(standing)
        _vet(vet, standing, subject)
        each_check.see(standing.id or standing.name, standing, subject)
    return found


class _Once:
    """
    The ids that are defined already. An agent has one service and one check with an id, so of two different definitions
    one would be lost. Two equal definitions are allowed, since two flags may name the same file.
    """

    def __init__(self, kind: str) -> None:
        self._kind = kind
        self._seen: dict[str, tuple[object, str]] = {}

    def see(self, id: str, definition: object, subject: str) -> None:
        """@raise InvalidRequest: another definition has this id."""
        first, first_subject = self._seen.setdefault(id, (definition, subject))
        if first != definition:
            others = "" if first_subject == subject else f", and {first_subject}"
            raise InvalidRequest(
                f"Failed to register {subject}{others}: "
                f"two definitions differ that have the {self._kind} ID {quote(id)}"
            )


def _vet(vet: Callable[[T], object], what: T, subject: str) -> None:
    try:
        vet(what)
    except TxconsulError as error:
        raise type(error)(f"Failed to register {subject}: {error}") from error
