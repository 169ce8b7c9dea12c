"""Find the servers of a secured cluster without gossip, and send them a request over setup connections."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress

from twisted.internet.defer import Deferred, DeferredQueue
from twisted.python.failure import Failure

from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.checks.programs import program_starter
from txconsul.agent.environment import Environment
from txconsul.agent.joining.retry_join_setup import resolve_entries
from txconsul.agent.pools.join_addresses import resolve
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.connect.ca.agents_authority import self_signed
from txconsul.errors import TxconsulError, Unavailable
from txconsul.interfaces import INetwork
from txconsul.language.host_port import join_address, split_address
from txconsul.records.secure.setup import REDEEM, SetupRefused, SetupRequest, SetupResponse
from txconsul.rpc.setup.client import ExpectedServer, SetupIdentity, UntrustedServer, setup_call
from txconsul.system.scheduling.timers import cancel

#: Seconds after which the next server is asked too, since one that is off does not refuse the connection.
NEXT_SECONDS = 1.0
#: The most servers whose errors are reported.
_ERRORS_MAX = 3

_Outcome = tuple[str, SetupResponse | Failure]


class SetupCalls:
    """
    Sends requests to servers, for example to redeem an invitation or to renew credentials. They use setup connections:
    TLS connections on which the agent needs no valid certificate, and proves only that it has its private key.
    """

    def __init__(
        self,
        network: INetwork,
        private_key: str,
        configuration: AgentConfiguration,
        environment: Environment,
        tls: InternalTLS,
        chain: tuple[str, ...] = (),
    ) -> None:
        """
        Prepare to send setup requests with an agent's private key. Without C{chain}, a self-signed certificate is made
        for the key.

        @param tls: gives the curves that TLS may use now.
        @param chain: the certificates of a server that calls another datacenter. Other callers only prove their key.
        """
        self._network, self._tls = network, tls
        self._source = configuration.rpc_source_address
        self._now_utc = environment.now_utc
        chain = chain or (self_signed(private_key, environment.now_utc(), environment.random.randbytes),)
        self._identity = SetupIdentity(chain, private_key)

    async def first_response(
        self,
        addresses: Sequence[str],
        request: SetupRequest,
        expected: ExpectedServer,
        *,
        trusts_refusals: bool = False,
    ) -> SetupResponse:
        """
        Send C{request} to the servers at C{addresses}, in that order, and return the first successful response.

        The next server is asked when a call fails, or after L{NEXT_SECONDS}. A server's refusal is called final if a
        retry would not change it.

        @param trusts_refusals: whether to give up at the first final refusal. If false, the other servers are still
            asked, since a server with newer data may accept the request.
        @raise SetupRefused: no server has accepted the request, and at least one refusal was final.
        @raise Unavailable: no server has accepted the request, and no refusal was final. The text has the servers'
            errors.
        """
        waiting, clock = list(dict.fromkeys(addresses)), self._network.clock
        calls: dict[str, Deferred[None]] = {}
        outcomes: DeferredQueue[_Outcome | None] = DeferredQueue()
        errors: dict[str, BaseException] = {}
        timer = None

        def on_outcome(result: SetupResponse | Failure, address: str) -> None:
            outcomes.put((address, result))

        try:
            while waiting or calls:
                cancel(timer)
                if waiting:
                    address, curves = waiting.pop(0), self._tls.settings.curves
                    call = setup_call(
                        self._network, address, request, self._identity, expected, self._now_utc, self._source, curves
                    )
                    calls[address] = call.addBoth(on_outcome, address)
                    timer = clock.callLater(NEXT_SECONDS, outcomes.put, None)
                if (outcome := await outcomes.get()) is None:
                    continue
                address, result = outcome
                del calls[address]
                if not isinstance(result, Failure):
                    return result
                result.trap(TxconsulError)
                assert result.value is not None
                errors[address] = result.value
                if trusts_refusals and _is_final(result.value):
                    break
        finally:
            outcomes.waiting.clear()  # if the garbage collector closes this coroutine, the calls must not resume it
            cancel(timer)
            for pending in calls.values():
                pending.cancel()
        for error in filter(_is_final, errors.values()):
            raise error
        texts = [str(error) if address in str(error) else f"{address}: {error}" for address, error in errors.items()]
        raise Unavailable("; ".join(sorted(texts)[:_ERRORS_MAX]) or "no address of a server is known")

    async def is_secured_server(self, address: str) -> bool:
        """Return whether a server of any secured cluster completes a handshake at this address. No request is sent."""
        request, nobody, curves = SetupRequest(kind=REDEEM), ExpectedServer("", ()), self._tls.settings.curves
        try:
            await setup_call(
                self._network, address, request, self._identity, nobody, self._now_utc, self._source, curves
            )
        except Unavailable as error:
            return isinstance(error, UntrustedServer)
        return True


def _is_final(error: BaseException) -> bool:
    return isinstance(error, SetupRefused) and error.is_final


async def configured_servers(configuration: AgentConfiguration, network: INetwork, known: Iterable[str]) -> list[str]:
    """
    Return more addresses at which to look for servers' RPC ports, in addition to the addresses in C{known}.

    The result has every IP address of each host in C{known}. It also has each host of the setting C{retry_join},
    combined with this agent's C{ports.server} and with each port in C{known}.

    @param known: RPC addresses of servers, as C{host:port}.
    """
    addresses, ports = [], {configuration.ports.server}
    for address in known:
        with suppress(TxconsulError):
            for host, port in await resolve(network, address, configuration.ports.server):
                addresses.append(join_address(host, port))
                ports.add(port)
    start = program_starter(network.clock)
    joins = await resolve_entries(configuration.retry_join, configuration, network, start, keep_ports=False)
    return addresses + [join_address(split_address(join)[0], port) for join in joins for port in sorted(ports)]


async def wan_gossip_addresses(configuration: AgentConfiguration, network: INetwork, known: Iterable[str]) -> list[str]:
    """
    Return where another datacenter's servers may be called if they have changed to a transport with a single port: at
    the entries of C{retry_join_wan}, and at all hosts with this server's C{ports.serf_wan}.

    @param known: their former RPC addresses.
    """
    start = program_starter(network.clock)
    joins = await resolve_entries(configuration.retry_join_wan, configuration, network, start, keep_ports=True)
    return [join_address(split_address(entry)[0], configuration.ports.serf_wan) for entry in (*known, *joins)] + joins
