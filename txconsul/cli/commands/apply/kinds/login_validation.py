"""Validates an auth method and its binding rules as servers do, but without asking the identity provider."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import cast

from twisted.internet.task import Clock

from txconsul.api.methods.acl import auth_method_validation as checks
from txconsul.api.methods.acl.binding_rule_evaluation import validate_binding_rule
from txconsul.cli.command_call import Failed
from txconsul.errors import invalid_as
from txconsul.interfaces import INetwork
from txconsul.providers.auth_context import AuthMethodContext
from txconsul.providers.auth_methods import VerifiedMethod
from txconsul.providers.factories import JWTFactory, KubernetesFactory, OIDCFactory
from txconsul.records.acl.objects import ACLAuthMethod, ACLBindingRule

_FACTORIES = {factory.name: factory for factory in (JWTFactory(), KubernetesFactory(), OIDCFactory())}


def validate_login(method: ACLAuthMethod, rules: list[ACLBindingRule], warn: Callable[[str], object]) -> None:
    """
    Validate an auth method and its rules. Only the servers know the types of their plugins, so those get a warning.

    @raise TxconsulError: one of them is not valid.
    """
    checks.check_method_name(method.name)
    checks.check_token_settings(method, is_secondary=False)
    checks.check_leeways(method)
    if not method.type:
        raise Failed("Type is missing")
    if method.type not in _FACTORIES:
        warn(f'Config and BindingRules are not checked, since the Type "{method.type}" is not built in')
        return
    clock = Clock()
    network = cast(INetwork, SimpleNamespace(clock=clock))  # a method connects only when it is checked or used
    context = AuthMethodContext(name=method.name, network=network, now=clock.seconds, environment={})
    identity = VerifiedMethod(_FACTORIES[method.type], method.config or {}, context).empty_identity()
    checks.check_token_name_format(method, identity.variables)
    for at, rule in enumerate(rules):
        with invalid_as(f"BindingRules[{at}]"):
            validate_binding_rule(rule, identity)
