"""Convert the definitions of configuration files to records, and validate them before any of them takes effect."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import NamedTuple

from txconsul.agent.local.registration_rules import validate_runnable
from txconsul.basics.steps import Steps, finish
from txconsul.configuration.definitions.conversion import from_configuration
from txconsul.configuration.definitions.plan import ServicePlan, plan_registration
from txconsul.errors import InvalidRequest, TxconsulError
from txconsul.language.go.quote import quote
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.services import CheckType, ServiceDefinition


class FileDefinitions(NamedTuple):
    """
    Services with their checks and sidecars, and separate checks.

    @ivar service_ids: the IDs of the services and their sidecars.
    """

    services: list[ServicePlan]
    checks: list[CheckDefinition]
    service_ids: set[str]


def convert_definitions(
    services: Iterable[Mapping[str, object]],
    checks: Iterable[Mapping[str, object]],
    other_service_ids: Collection[str],
    validate_check: Callable[[CheckType], object],
    warn: Callable[[str], object] | None = None,
) -> FileDefinitions:
    """Convert and validate the definitions of configuration files; see L{convert_in_steps}."""
    return finish(convert_in_steps(services, checks, other_service_ids, validate_check, warn))


def convert_in_steps(
    services: Iterable[Mapping[str, object]],
    checks: Iterable[Mapping[str, object]],
    other_service_ids: Collection[str],
    validate_check: Callable[[CheckType], object],
    warn: Callable[[str], object] | None = None,
) -> Steps[FileDefinitions]:
    """
    Convert definitions that the configuration parser has accepted to records, one in each step.

    @param other_service_ids: ids of other existing services, which checks may belong to.
    @param validate_check: raises L{TxconsulError} for an invalid check.
    @param warn: called for each check whose service does not exist, which is left out; without it, this is an error.
    @raise TxconsulError: of the same class, or L{InvalidRequest} for a service; the message names the definition.
    """
    result = FileDefinitions([], [], set())
    service_ids, check_ids = _UniqueIDs("service"), _UniqueIDs("check")
    for values in services:
        yield
        service = from_configuration(ServiceDefinition, values)
        registration = plan_registration(service)
        result.services.append(registration)
        subject = f"service {quote(service.name)}"
        _validate(validate_runnable, registration, subject)
        id, sidecar = registration.service.id, registration.sidecar
        service_ids.add(id, service, subject)
        result.service_ids.update((id,) if sidecar is None else (id, sidecar.service.id))
        for check in (*registration.checks, *(() if sidecar is None else sidecar.checks)):
            _validate(validate_check, check, subject)
            if check.check_id:
                check_ids.add(check.check_id, (id, check), subject)
    for values in checks:
        yield
        separate = from_configuration(CheckDefinition, values)
        subject = f"check '{separate.name}'"
        if (
            separate.service_id
            and separate.service_id not in result.service_ids
            and separate.service_id not in other_service_ids
        ):
            problem = f"Failed to register {subject}: ServiceID {quote(separate.service_id)} does not exist"
            if warn is None:
                raise InvalidRequest(problem)
            warn(problem)
            continue
        result.checks.append(separate)
        _validate(validate_check, separate, subject)
        check_ids.add(separate.id or separate.name, separate, subject)
    return result


class _UniqueIDs:
    """
    The ids that are defined already. An agent has one service and one check with an id, so of two different definitions
    one would be lost. Two equal definitions are allowed, since two flags may name the same file.
    """

    def __init__(self, kind: str) -> None:
        self._kind = kind
        self._seen: dict[str, tuple[object, str]] = {}

    def add(self, id: str, definition: object, subject: str) -> None:
        """@raise InvalidRequest: another definition has this id."""
        first, first_subject = self._seen.setdefault(id, (definition, subject))
        if first != definition:
            others = "" if first_subject == subject else f", and {first_subject}"
            raise InvalidRequest(
                f"Failed to register {subject}{others}: "
                f"two definitions differ that have the {self._kind} ID {quote(id)}"
            )


def _validate[T](validate: Callable[[T], object], definition: T, subject: str) -> None:
    try:
        validate(definition)
    except TxconsulError as error:
        raise type(error)(f"Failed to register {subject}: {error}") from error
