"""Access logs in Envoy's resources, and listeners whose logs Envoy rejects."""

from typing import Any

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.chains import HTTP, compiled
from tests.features.envoy.resources.reading import pieces
from tests.features.envoy.resources.snapshots import configuration, found, generated, known, reach
from txconsul.connect.envoy_validation import validate_entry
from txconsul.connect.proxies.envoy_protobuf import LISTENER, encode_message
from txconsul.errors import InvalidRequest
from txconsul.features.envoy.resources.access_logs import LogSearch
from txconsul.features.envoy.resources.delta import Deltas, read_request
from txconsul.features.envoy.resources.kinds.sidecar import Sidecar
from txconsul.features.envoy.resources.resource import encode_resource
from txconsul.records.catalog.services import AccessLogsConfig, EnvoyExtension
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry

PUBLIC = "public_listener:0.0.0.0:20000"


def sidecar(enabled: bool = True, **logs: Any) -> Sidecar:
    """Return a sidecar of a TCP service, with an HTTP upstream."""
    return known(reach(compiled("db", HTTP)), access_logs=AccessLogsConfig(enabled=enabled, **logs))


class SettingsTests(SynchronousTestCase):
    """The fields of C{AccessLogs}."""

    def test_listenerLogs(self) -> None:
        """
        Each listener's filter chain has an access log. The listener also has a log for connections that match no chain
        (flag C{NR}), unless C{disable_listener_logs} is set.
        """
        for is_disabled, flags in ((False, [["NR"]]), (True, [])):
            for listener in generated(sidecar(disable_listener_logs=is_disabled))[LISTENER].values():
                self.assertEqual(len(found(listener["filter_chains"], "access_log")), 1)
                self.assertEqual(found(listener, "flags"), flags)

    def test_invalidFormat(self) -> None:
        """An invalid format of access logs is refused. If it is stored all the same, the default applies."""
        for logs, problem in (
            ({"text_format": "100%"}, "TextFormat has a %"),
            ({"text_format": "x" * 20_000}, "TextFormat is longer"),
            ({"json_format": "[]"}, "JSONFormat is no JSON object"),
            ({"json_format": '{"a": [{"b": "%REQ(x%"}]}'}, "JSONFormat has a %"),
            ({"json_format": '{"a":' * 20 + "1" + "}" * 20}, "JSONFormat has more than 16 levels"),
        ):
            entry = ProxyConfigEntry(access_logs=AccessLogsConfig(**logs))
            self.assertIn(problem, str(self.assertRaises(InvalidRequest, list, validate_entry(entry))))
            result = configuration(sidecar(**logs))
            self.assertIn(problem, result.problems[0])
            self.assertEqual(result.resources, configuration(sidecar()).resources)

    def test_validFormat(self) -> None:
        """The arguments of a variable may have percent signs and parentheses."""
        text = "%START_TIME(%s.%3f)% 100%% %CEL(request.path.contains('a')):9%"
        self.assertEqual(configuration(sidecar(text_format=text)).problems, [])


def otel(name: str, required: bool = False, **config: Any) -> EnvoyExtension:
    """Return a log for OpenTelemetry."""
    config = {"GrpcService": {"Target": {"URI": "127.0.0.1:4317"}}, "LogName": name, **config}
    return EnvoyExtension(name="builtin/otel-access-logging", required=required, arguments={"Config": config})


def extended(*extensions: EnvoyExtension, **proxy: Any) -> Sidecar:
    """Return the sidecar of an HTTP service with these extensions."""
    return known(envoy_extensions=extensions, config={"protocol": "http"}, **proxy)


class OpenTelemetryTests(SynchronousTestCase):
    """The resources with logs for OpenTelemetry."""

    def test_numbers(self) -> None:
        """Numbers and booleans become text, except among the attributes of the resource."""
        log = otel("a", Body=0, Attributes={"a": 1.0, "b": True, "c": 1.5}, ResourceAttributes={"d": 2})
        listeners = generated(extended(log))[LISTENER]
        self.assertEqual(sorted(found(found(listeners, "access_log"), "string_value")), ["0", "1", "1.5", "true"])
        self.assertEqual([*map(int, found(listeners, "int_value"))], [2])

    def test_text(self) -> None:
        """Text in the body and in the attributes reaches Envoy unchanged."""
        listeners = generated(extended(otel("a", Body="%PROTOCOL%", Attributes={"a": 'a "b"'})))[LISTENER]
        self.assertEqual(found(found(listeners, "access_log"), "string_value"), ["%PROTOCOL%", 'a "b"'])

    def test_skipped(self) -> None:
        """
        An OpenTelemetry log whose target service is unknown is listed as skipped, unless its version constraint
        excludes this Consul version anyway.
        """
        log = otel("a", GrpcService={"Target": {"Service": {"Name": "absent"}}})
        self.assertEqual(configuration(extended(log)).skipped, [f"the extension {log.name} is skipped"])
        self.assertEqual(configuration(extended(replace(log, consul_version="< 1"))).skipped, [])


class RejectionTests(SynchronousTestCase):
    """Envoy rejects listeners."""

    def setUp(self) -> None:
        """Subscribe to the listeners."""
        self.deltas = Deltas()
        self.has: dict[str, Any] = {}
        self.say()

    def say(self, **fields: Any) -> None:
        """Send a request."""
        self.deltas.handle_request(read_request(encode_message("DeltaDiscoveryRequest", type_url=LISTENER, **fields)))

    def update(self, snapshot: Sidecar, rejected_key: str) -> int:
        """Reject all responses that have a field, and return their number."""
        self.deltas.change(configuration(snapshot).resources)
        rejections = 0
        while (response := self.deltas.next()) is not None:
            _, listeners, gone, nonce = pieces(response)
            is_rejected = bool(found(listeners, rejected_key))
            if not is_rejected:
                self.has = {name: one for name, one in (self.has | listeners).items() if name not in gone}
            rejections += is_rejected
            self.say(response_nonce=nonce, error_detail={"message": "no"} if is_rejected else None)
        return rejections

    def test_replacement(self) -> None:
        """The replacement of a rejected listener equals the listener of a proxy without logs."""
        plain, logging = (configuration(sidecar(enabled)).resources[LISTENER] for enabled in (False, True))
        for name, listener in logging.items():
            search = LogSearch(listener)
            self.assertEqual((search.try_next(), search.resource), (True, plain[name]))
            self.assertFalse(LogSearch(plain[name]).try_next())

    def test_logs(self) -> None:
        """
        If Envoy rejects access logs, both listeners are sent again without them. The logs are not tried again until
        their settings change.
        """
        self.update(sidecar(), "access_log")
        self.assertEqual(len(self.has), 2)
        self.assertEqual(self.update(sidecar(), "access_log"), 0)
        self.update(sidecar(type="stderr"), "nothing")
        self.assertEqual(len(found(self.has, "access_log")), 4)

    def test_otherCause(self) -> None:
        """
        If Envoy rejects the public listener for its intentions, that listener is removed, and the upstream's listener
        keeps its logs. Once it is accepted again, the public listener has its logs too.
        """
        self.update(sidecar(), "nothing")
        self.update(sidecar(type="stderr"), "rules")
        self.assertEqual(([*self.has], len(found(self.has, "access_log"))), (["db:127.0.0.1:9000"], 2))
        self.update(sidecar(type="stderr"), "nothing")
        self.assertEqual(len(found(self.has, "access_log")), 4)

    def test_optionalLogs(self) -> None:
        """Only the rejected logs of extensions are left out, and these are named until they are corrected."""
        logs = otel("a", Body="%"), otel("b"), otel("c", Body="%"), otel("d", True)
        self.update(extended(*logs, access_logs=AccessLogsConfig(enabled=True)), "body")
        self.assertEqual(found(self.has, "log_name"), ["b", "d"])
        self.assertIn("Consul Listener Log", found(self.has[PUBLIC], "name"))
        self.assertEqual([problem.split('"')[1] for problem in self.deltas.rejected_logs()], ["a", "c"])
        self.update(extended(otel("a")), "body")
        self.assertEqual(self.deltas.rejected_logs(), [])

    def test_requiredLog(self) -> None:
        """A rejected log closes the listener as soon as it is required, also beside an equal optional one."""
        self.update(extended(otel("a", Body="%")), "body")
        self.assertIn(PUBLIC, self.has)
        self.update(extended(otel("a", Body="%"), otel("a", True, Body="%")), "body")
        self.assertNotIn(PUBLIC, self.has)

    def test_harmlessLog(self) -> None:
        """C{rejected_logs} is empty if Envoy rejects a listener with an OpenTelemetry log for another cause."""
        self.update(extended(otel("a")), "rules")
        self.assertEqual(self.deltas.rejected_logs(), [])

    def test_oneAttempt(self) -> None:
        """A listener whose only log is that of an extension is sent again once, if Envoy keeps rejecting it."""
        self.assertEqual(self.update(extended(otel("a")), "rules"), 2)

    def test_logOfOtherDirection(self) -> None:
        """An outbound log causes no further attempts with a rejected public listener."""
        outbound = otel("b")
        outbound = replace(outbound, arguments={**outbound.arguments, "ListenerType": "outbound"})
        self.assertEqual(self.update(extended(otel("a"), outbound), "rules"), 2)

    def test_namedLikeLog(self) -> None:
        """A rejected listener without logs is not sent again, even if it has the name of a log."""
        self.assertFalse(LogSearch(encode_resource(LISTENER, {"name": "Consul Listener Log"})).try_next())
