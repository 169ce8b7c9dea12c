"""What an agent has beside its core. No other module of an agent imports L{txconsul.features}."""

from txconsul.features.calls.feature import CallObservation
from txconsul.features.doctor.feature import Doctor
from txconsul.features.envoy.feature import Envoy
from txconsul.features.external_checks.feature import ExternalChecks
from txconsul.interfaces.features import IFeature

#: Their services start in this order.
FEATURES: tuple[IFeature, ...] = (CallObservation(), Envoy(), ExternalChecks(), Doctor())
