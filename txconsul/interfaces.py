"""
All interfaces with exchangeable implementations.

Read this second, after README. Plugins, networks and stores have contract tests in L{txconsul.testing.contracts}, which
run for every implementation.
"""

from __future__ import annotations

from zope.interface import Attribute, Interface

__all__ = [
    "IAddressProvider",
    "IAuthMethod",
    "IAuthMethodFactory",
    "ICAProvider",
    "ICAProviderFactory",
    "ICaller",
    "ICheck",
    "ICheckKind",
    "IExternalCAProvider",
    "ILogStore",
    "IMemberTransport",
    "IMetricExporter",
    "IMetricExporterFactory",
    "IMetricSink",
    "INetwork",
    "IQueuedDatagramTransport",
    "IRaftStoreProvider",
    "IRaftTransport",
    "ISecureNetwork",
    "IServerNetwork",
    "ISnapshotReceiver",
    "ISnapshotSink",
    "ISnapshotStore",
    "IStableStore",
    "IStateMachine",
    "ITransportProvider",
]


class INetwork(Interface):
    """
    Listens and connects: with the operating system's sockets, or in a simulation.

    Code that uses an INetwork does not depend on which one it is.
    """

    clock = Attribute("An L{IReactorTime} whose C{seconds()} is monotonic.")

    def listen(description, factory):
        """
        Accept connections.

        @param description: a Twisted server endpoint string, such as C{tcp:8500:interface=127.0.0.1}, or C{unix:PATH}.
        @param factory: an L{IProtocolFactory}; each protocol gets an L{ITransport}.
        @return: a Deferred firing with an L{IListeningPort}, or failing with
            L{twisted.internet.error.CannotListenError}.
        """

    def connect(description, factory):
        """
        Open one connection.

        @return: a Deferred firing with the protocol once it is connected.
        """

    def resolve(name):
        """
        Resolve a host name. An address resolves to itself.

        @return: a Deferred firing with an address as text, or failing with L{twisted.internet.error.DNSLookupError}.
        """

    def resolve_all(name):
        """
        Resolve a host name to all its IPv4 and IPv6 addresses.

        @return: a Deferred firing with a list of addresses as text, without duplicates and not empty, in the resolver's
            order; or failing as with L{resolve}.
        """

    def datagrams(description, receiver):
        """
        Send and receive datagrams.

        @param description: C{udp:PORT:interface=ADDRESS}; port 0 is any free port. Datagrams are sent from this port.
        @param receiver: a L{twisted.internet.protocol.DatagramProtocol}. Its C{datagramReceived(data, (host, port))} is
            called for each datagram. Its C{transport} has C{write(data, (host, port))}, which may lose datagrams, and
            C{connect(host, port)} for a single remote address. After C{connect}, C{write(data, None)} sends to that
            address, and the receiver's C{connectionRefused()} is called if the port is closed there, or
            C{stopProtocol()} if the reactor closes the socket for that.
        @return: a Deferred firing with an L{IListeningPort}, or failing with
            L{twisted.internet.error.CannotListenError}.
        """


class ISecureNetwork(INetwork):
    """
    A network that itself encrypts all connections and datagrams, and verifies the other side, as mutual TLS does. It
    has no further methods. A WAN link on such a network gets no warning about missing TLS.
    """


class IQueuedDatagramTransport(Interface):
    """
    Optional, for the C{transport} that L{INetwork.datagrams} gives to its receiver: datagrams travel over connections,
    and may wait for them. Gossip leaves this time out of network coordinates.
    """

    def queueing_delay(address):
        """
        Called during C{datagramReceived}, with the sender's C{(host, port)}.

        @return: the seconds that this datagram, and the last one sent to that address, have waited in the two agents.
        """


class IMemberTransport(Interface):
    """
    Optional, for the C{transport} that L{INetwork.datagrams} gives to gossip: it finds members by their names, since
    members in different networks may have the same address. Gossip then sends only with these two methods. A name is
    C{NODE.DATACENTER} in the WAN pool, and empty if it is not known.
    """

    def write_to_member(name, data, address):
        """Send a datagram, which may get lost. @param address: the member's C{(host, port)}."""

    def connect_to_member(name, description, factory):
        """Like L{INetwork.connect}."""


class IServerNetwork(INetwork):
    """
    A network for calls to other datacenters that finds servers by their names. It does the TLS itself, and the server
    port learns the protocol by ALPN, not from a first byte.
    """

    def connect_to_server(node, datacenter, alpn, factory):
        """Like L{INetwork.connect}. The protocol is connected when the server's certificate is verified."""


class ITransportProvider(Interface):
    """
    A way for agents to reach each other, or for clients to reach an agent. It is a Twisted plugin. The block
    C{transports} of the configuration selects one for each link.
    """

    name = Attribute("The first word of the setting.")

    def network(options, below, context):
        """
        Create the network of a link. This is also called to validate a configuration, so it must not open anything.

        @param options: the setting's other words, C{key=value}, as a dict of strings.
        @param below: the default L{INetwork}, which the new one may wrap or return.
        @param context: a L{txconsul.transports.TransportContext}.
        @return: an L{INetwork}. It has no method to stop it: it releases what it holds when its ports stop listening.
        @raise ValueError: an option is invalid, or the transport cannot carry this link; the text gives the reason.
        """


class IAddressProvider(Interface):
    """
    Finds the addresses of other agents, for example from a cloud's API. It is a Twisted plugin, found by
    C{twisted.plugin.getPlugins}. C{retry_join} selects it with C{provider=NAME key=value ...}.
    """

    name = Attribute("What C{provider} says.")

    def addresses(settings, network):
        """
        Return the current addresses. This is called for each attempt to join.

        @param settings: the other keys and their values, a dict of strings.
        @param network: an L{INetwork}, with its clock.
        @return: a Deferred firing with a list of texts: addresses or names, with or without a port, as in
            C{retry_join}. It can be cancelled. A failure is logged, and the other entries of C{retry_join} are still
            tried.
        @raise ValueError: the settings are invalid; the text gives the reason.
        """


class ILogStore(Interface):
    """
    The durable Raft log, with consecutive indexes. It is called only in the reactor's thread.

    C{first} and C{last} are 0 while the log is empty.
    """

    first = Attribute("Index of the oldest entry kept.")
    last = Attribute("Index of the newest entry taken, durable or not.")

    def append(entries):
        """
        Append entries after the newest one. They are durable when L{sync} has fired.

        @param entries: a list of L{txconsul.records.raft.log.Entry}, kept by reference. The first entry of an empty log
            may have any index.
        @raise GapInLog: the first index is not the newest plus one. Nothing was appended.
        @raise DiskFull: there is no space. Nothing was appended; the caller may retry later.
        @raise DiskFailed: an earlier write or sync failed; the store refuses all further work.
        """

    def sync():
        """
        Make everything that was appended before this call durable, in the log's own thread.

        @return: a Deferred firing with the newest durable index. Calls may overlap, and fire in order; all entries that
            are appended during a sync are written together by the next one. It fails with L{DiskFull} (the entries that
            were not durable are dropped, and C{last} is reduced) or L{DiskFailed} (fsync failed, and the store refuses
            all further work).
        """

    def entry(index):
        """
        Return one entry.

        @raise KeyError: it is not in the log: compacted, or not appended yet.
        """

    def entries(low, high, bytes_max):
        """
        Return the entries from C{low} up to but not including C{high}: at least the first, then as many as fit into
        C{bytes_max} bytes of data.

        @raise KeyError: C{low} is not in the log.
        """

    def term(index):
        """
        Return the term of one entry, without reading its data if possible.

        @raise KeyError: as L{entry}.
        """

    def truncate_after(index):
        """
        Delete every entry after C{index}, because they conflict with the leader's. This is durable with the next
        L{sync}.
        """

    def compact(index):
        """
        Allow the store to delete entries up to and including C{index}. It deletes whole segments, at a time of its
        choice. This call is cheap.
        """

    def reset(index):
        """
        Delete all entries, because a snapshot was installed. The next entry has C{index} plus one. This is durable with
        the next L{sync}.
        """

    def close():
        """
        Finish pending work, and release files and the thread.

        @return: a Deferred firing when all is released.
        """


class IReservingLogStore(ILogStore):
    """A log that keeps some space for elections, so that a group with full disks still gets a leader."""

    def append_reserved(entries):
        """Like L{append}, but the entries may use the reserve if there is no other space."""


class IHistoryStore(ILogStore):
    """The log that has the history of the keys' changes. Requests read far back in it."""

    def read_entries(low, high):
        """
        Read the entries from C{low} up to but not including C{high}, without waiting for a disk in this thread.

        @return: a Deferred of them as they are now. It fails with L{Corrupt} if one is damaged.
        @raise KeyError: C{low} is not in the log.
        @raise DiskFailed: the store has failed or is closed.
        """


class IStableStore(Interface):
    """Durable term and vote (Raft 5.1, figure 2)."""

    def load():
        """
        Return the stored term and vote.

        @return: C{(term, vote)}; C{(0, "")} in a new store. C{vote} is a server's id.
        @raise Corrupt: the record is damaged; the message has the name of the file.
        """

    def store(term, vote):
        """
        Make term and vote durable before this returns. It may be called in a thread, one call at a time.

        @raise DiskFull: there is no space; the earlier record is still valid.
        @raise DiskFailed: the sync failed.
        """


class ISnapshotSink(Interface):
    """Writes one snapshot. The caller ends with either L{finish} or L{abort}, once."""

    def write(data):
        """
        Write a part of the state.

        @raise DiskFull: the caller must call L{abort}.
        """

    def finish():
        """
        Make the snapshot durable. It becomes the newest, and surplus old ones are deleted.

        @return: a Deferred firing with its L{txconsul.records.operator.snapshot.SnapshotMeta}; the sync runs in a
            thread.
        """

    def abort():
        """Delete what was written."""


class ISnapshotStore(Interface):
    """Snapshots of the state machine, the newest first."""

    def create(index, term, configuration, configuration_index):
        """
        Begin a snapshot.

        @return: an L{ISnapshotSink}.
        """

    def list():
        """
        @return: a list of L{txconsul.records.operator.snapshot.SnapshotMeta}, newest first, without incomplete ones.
        """

    def open(id):
        """
        Open a snapshot to read it.

        @return: C{(meta, stream)}, where C{stream} is a binary file, which the caller closes.
        @raise KeyError: there is no snapshot with this id.
        @raise Corrupt: its checksum, length or metadata is wrong; the message has the name of the file. The checksum is
            verified before this returns.
        """

    def discard(id):
        """
        Delete a snapshot that cannot be used.

        @return: a Deferred firing when the deletion is durable, or failing with
            L{DiskFailed<txconsul.errors.DiskFailed>}.
        """


class IRaftStoreProvider(Interface):
    """
    A backend for a server's Raft log, term and vote. It is a Twisted plugin, selected by C{raft_logstore.backend}.

    The agent records in the data directory which backend has the data. It refuses to start with another one, or if the
    stores are empty although they were not before.
    """

    name = Attribute("What the setting says: letters, digits, C{-} and C{_}. It is stored, so it must never change.")

    def validate(options):
        """
        Validate the options, without opening anything. This is called before L{open}, and by C{txconsul validate}.

        @param options: C{raft_logstore.options}, a dict of strings.
        @raise ValueError: an option is invalid. The text is logged: it gives the reason, and has no secret.
        """

    def open(options, context):
        """
        Open the stores, or create empty ones. This may block. It is called when a server is made, and by C{txconsul
        operator raft recover}, which only reads and runs no reactor.

        @param options: as for L{validate}.
        @param context: a L{txconsul.storage.backend.StoreContext}.
        @return: a L{txconsul.storage.backend.RaftStores}. The caller closes it.
        @raise Corrupt: the data is damaged; the message has the name of the file. Any exception ends the start.
        """


class IRaftTransport(Interface):
    """
    Sends Raft messages (L{txconsul.raft.messages}) to the other servers of the group.

    It passes received messages to L{Consensus.receive<txconsul.consensus.Consensus.receive>}, and the bytes of a
    snapshot to the L{ISnapshotReceiver} that C{Consensus.receive_snapshot} returns.
    """

    def send(to, address, message):
        """
        Send a message. It may be lost, duplicated or reordered without notice. If the transport finds that the server
        cannot be reached, it may call C{Consensus.unreachable}.

        @param to: the server's id.
        @param address: the server's listening address; empty for a response, which uses the connection of the request.
        """

    def send_snapshot(to, address, message, stream):
        """
        Send an L{InstallSnapshot<txconsul.raft.messages.InstallSnapshot>} and its data, with flow control.

        @param stream: a binary file with C{message.size} bytes; the transport closes it.
        @return: a Deferred firing when all bytes are sent, or failing. It can be cancelled.
        """


class ISnapshotReceiver(Interface):
    """Receives the data of one snapshot. L{finished} or L{lost} is the last call."""

    def write(data):
        """Receive the next bytes. Those of an unwanted snapshot are dropped."""

    def finished():
        """
        All bytes were received. The response is sent when the snapshot is durable and the state machine is restored.
        """

    def lost():
        """The connection was lost before all bytes were received."""


class IStateMachine(Interface):
    """The replicated state machine. It must be deterministic: the same entries give the same state."""

    def apply(index, data, record):
        """
        Apply one committed command.

        @param data: the entry's bytes: the type byte and the body.
        @param record: the decoded command if the caller has it (the leader, which proposed it), or None.
        @return: the result for the caller that proposed the command. An exception instance means that the command was
            refused.
        @raise Exception: any exception stops the server, since its state could differ from that of the others.
        """

    def apply_piece(index, term, data, extensions):
        """
        Apply one committed entry with extensions: a part of a command that a Consul server split into several entries.

        @param extensions: the number of the part, and the command that it belongs to.
        @return, raise: as L{apply}; None until the command is complete.
        """

    def applied(index):
        """
        End of a batch of entries, the last of which was C{index}: wake the blocking queries on data that it changed.
        """

    def freeze():
        """
        Take a consistent view of the current state. This is immediate; the data is written later.

        @return: an iterator of C{bytes}, a few KiB to a few hundred each: the FSM stream of Consul's snapshots.
        """

    def restore(stream):
        """
        Replace the state by that of a snapshot.

        @param stream: a binary file with the FSM stream.
        @return: an iterator. Each step does a limited amount of work and yields the progress, from 0.0 to 1.0. The step
            after 1.0 replaces the whole state at once. The caller may take it much later, when it is certain that the
            new state is valid. If the iterator is not exhausted, the old state remains.
        @raise Corrupt: (from a step) the stream is damaged; the old state remains.
        """


class ICAProviderFactory(Interface):
    """
    A type of certificate authority (CA). It is a Twisted plugin, which every server of the datacenter must have.
    C{connect.ca_provider} selects it, and C{Provider} in C{/v1/connect/ca/configuration}.
    """

    name = Attribute("What C{ca_provider} says.")

    def validate(config, is_primary):
        """
        Validate a configuration, without any I/O. This is called before L{provider} gets it, and when an agent reads
        its configuration, possibly in a thread.

        @param config: C{ca_config} or C{Config}, a dict of JSON values. It also has the settings of all authorities,
            such as C{LeafCertTTL}, which are validated already.
        @param is_primary: whether it is for the primary datacenter.
        @raise ValueError: it is invalid. The text gives the reason, and is shown to clients.
        """

    def provider(config, context):
        """
        Create the authority for a valid configuration. This is called for each operation, so it must be fast and open
        nothing. Keep connections and caches in the factory, and lasting data in C{context.storage}.

        @param config: as for L{validate}.
        @param context: a L{txconsul.providers.ca_context.CAContext}.
        @return: an L{ICAProvider}.
        """


class ICAProvider(Interface):
    """
    A certificate authority (CA) for the service mesh, with one configuration. Only the leader calls it, except for
    C{vouch}. Calls may overlap.

    The awaitables fail with classes of L{txconsul.errors}, whose text clients see. Of other exceptions, only the type
    and the place are reported. A call is cancelled after 30 seconds. A certificate is refused unless it has the
    requested key and names, and is issued under the active root. That of a CA needs a subject key identifier.
    """

    def root():
        """
        Return the root certificate. The first call creates it; later ones return the same, on any server. Only the CA
        of the primary datacenter gets this call. A change of the configuration rotates the root if it is another one.

        @return: an awaitable of its PEM.
        """

    def sign(request, names):
        """
        Issue a certificate for a service or an agent. The caller has checked the permission.

        @param request: an L{x509.CertificateSigningRequest<cryptography.x509.CertificateSigningRequest>}.
        @param names: an L{x509.SubjectAlternativeName<cryptography.x509.SubjectAlternativeName>}: the names in the
            certificate, which may differ from those in the request.
        @return: an awaitable of its PEM, followed by the intermediate certificates up to the root, if there are any.
        """

    def vouch(public, names):
        """
        Issue a certificate for this server itself, also on a follower: this must not change the state.

        @param public: the server's public key.
        @param names: as for C{sign}.
        @return: as for C{sign}.
        """

    def cross_sign(root):
        """
        Sign the root certificate of the next CA, for clients that trust only the root of this one.

        @param root: an L{x509.Certificate<cryptography.x509.Certificate>}.
        @return: an awaitable of the PEM of the cross-signed certificate. The root's own key must have signed it.
        """

    def sign_intermediate(request, names):
        """
        Issue the intermediate certificate of another datacenter. Only the CA of the primary datacenter gets this call.

        @param request: as for C{sign}.
        @param names: as for C{sign}, or None for a certificate without names.
        @return: an awaitable of its PEM. The root's own key must have signed it.
        """

    def intermediate():
        """
        The certificate that signs leaf certificates in a secondary datacenter.

        @return: its PEM; empty if there is none yet.
        """

    def renew(root, ask):
        """
        Get a new intermediate certificate, with a new key.

        @param root: the PEM of the primary datacenter's root certificate.
        @param ask: C{PEM of a certificate signing request -> awaitable of the certificate's PEM}: has it signed in the
            primary datacenter.
        @return: an awaitable of the new certificate's PEM. If it fails, the old certificate stays in use.
        """

    def forget():
        """
        The CA is not used any more, on any server: it may delete its data. The data of a configuration with another
        root or intermediate certificate must stay, so name it after the settings that determine the key.

        @return: an awaitable.
        """


class IExternalCAProvider(ICAProvider):
    """
    Optional, for a CA whose keys are in another service, such as Vault. It differs from L{ICAProvider} in this:

      - It signs leaf certificates with an intermediate certificate in the primary datacenter, too. There, C{ask} of
        C{renew} leads to its own C{sign_intermediate}.
      - C{root} may return the chain of the root's issuers after it. The leader calls it every hour, and follows a root
        that was replaced in the service.
      - C{sign} is also called on followers, in place of C{vouch}.
      - C{forget} is called only after a successful change, and only if its intermediate certificate is not in use.
    """

    def refresh():
        """
        Ask the service for the certificate that C{intermediate} then returns. This must not change anything.

        @return: an awaitable.
        """

    def maintain():
        """
        Do background work, such as renewing a token, while this server leads and this configuration is the active one.

        @return: an awaitable. It has no time limit, and is cancelled afterwards.
        """


class IAuthMethodFactory(Interface):
    """
    A type of auth method. It is a Twisted plugin, which every server of the datacenter must have. C{Type} of an auth
    method selects it.
    """

    name = Attribute("What C{Type} says.")

    def method(config, context):
        """
        Create an auth method, without any I/O. This is called to validate a definition, and again when a leader first
        uses it. The leader keeps it until the definition changes, and then drops it without notice.

        @param config: the definition's C{Config}, a dict of JSON values.
        @param context: a L{txconsul.providers.auth_context.AuthMethodContext}.
        @return: an L{IAuthMethod}.
        @raise ValueError: the configuration is invalid. The text gives the reason, and is shown to clients.
        """


class IAuthMethod(Interface):
    """
    Tells who a bearer token belongs to. Binding rules then decide on the permissions.

    Calls may overlap, and are cancelled after 45 seconds. Clients see the text of the classes of L{txconsul.errors}.
    Of other exceptions, only the type and the place are reported.
    """

    fields = Attribute(
        "What selectors can refer to: a dict from names, which may have dots, to their types. It is not empty. The"
        " types are C{str}, C{list[str]}, C{dict[str, str]} and C{dict[str, list[str]]}."
    )
    variables = Attribute(
        "What bind names can contain as C{${NAME}}: a list with names of fields of the type C{str}, and C{FIELD.KEY}"
        " for fields of the type C{dict[str, str]}. The value of a missing key is empty."
    )

    def check():
        """
        Verify that the method can work, before its definition is stored. It may contact other servers.

        @return: an awaitable. If it fails, usually with L{txconsul.errors.InvalidRequest}, the definition is refused.
        """

    def identify(token):
        """
        Verify a bearer token.

        @param token: a string from a client that is not authenticated. It may be empty.
        @return: an awaitable of a dict with a value for each of C{fields}, and nothing else. For an invalid token, it
            fails with L{txconsul.errors.PermissionDenied} or L{txconsul.errors.InvalidRequest}. Any other result or
            failure refuses the login, too.
        """


class ICheck(Interface):
    """One health check."""

    def run():
        """
        Run the check once. The next call comes only after the result, so the Deferred must fire at some time.

        @return: a Deferred of a L{txconsul.records.health.CheckResult}. It can be cancelled. A failure counts as
            critical, with its message as output.
        """

    def stop():
        """The check will not run again: close its connections."""


class ICheckKind(Interface):
    """
    An additional type of check. It is a Twisted plugin, found by C{twisted.plugin.getPlugins}. A check definition
    selects it with C{plugin}, and also has an C{interval}.
    """

    name = Attribute("What C{plugin} says, and the checks' type.")
    runs_programs = Attribute(
        "Whether its options can run programs. If so, it is refused wherever script checks are disabled."
    )

    def check(options, timeout, network):
        """
        Create a check. This is called once to validate a definition, and again when the check starts.

        @param options: the definition's C{plugin_options}, a dict of strings.
        @param timeout: the maximum duration of one run, in seconds.
        @param network: an L{INetwork}, with its clock.
        @return: an L{ICheck}. It does nothing until C{run} is called.
        @raise ValueError: the options are invalid; the text gives the reason.
        """


class IMetricSink(Interface):
    """
    Collects metrics. Instruments are created once, when a component is assembled; in a hot path, an update costs one
    addition. Names are Consul's, without the prefix: C{raft.apply}. The same name with the same labels returns the same
    instrument.
    """

    def counter(name, **labels):
        """@return: a L{txconsul.metrics.instruments.Counter}, for single events."""

    def sample(name, **labels):
        """@return: a L{txconsul.metrics.instruments.Sample}, for sizes, and for durations in milliseconds."""

    def counters(name, *labels):
        """
        Create counters for labels whose values are not known in advance.

        @return: a L{txconsul.metrics.instruments.CounterFamily}, which takes the labels' values with each event.
        """

    def level(name, **labels):
        """@return: a L{txconsul.metrics.instruments.Level}, a gauge that code changes."""

    def counted(name, read, **labels):
        """
        Add a counter for events that are counted elsewhere. C{read()} returns their number since the process began.
        """

    def together(name, parts, **labels):
        """Add a sample that combines the samples C{parts}."""

    def gauges(read):
        """
        Add values that are read when they are needed.

        @param read: returns L{txconsul.metrics.metrics.Gauge}s. It is called every ten seconds and for each request for
            metrics, so it should be fast.
        """


class IMetricExporterFactory(Interface):
    """A type of destination for metrics. It is a Twisted plugin. An entry of C{telemetry.sinks} selects it."""

    name = Attribute("The first word of the entry.")

    def exporter(options, network):
        """
        Create an exporter. This is also called to validate a configuration, so it must not open anything.

        @param options: the entry's other words, C{key=value}, as a dict of strings.
        @param network: an L{INetwork}, with its clock.
        @return: an L{IMetricExporter}.
        @raise ValueError: an option is unknown or invalid; the text gives the reason.
        """


class IMetricExporter(Interface):
    """Sends an agent's metrics to one destination. It is called in the reactor's thread, and must not block."""

    def connect():
        """
        Verify that the destination can be reached. This is called at the start, and only if
        C{telemetry.retry_failed_connection} is false.

        @return: an awaitable. If it fails or takes over 45 seconds, the agent does not start.
        """

    def send(metrics):
        """
        Send the metrics of an interval of ten seconds. Connect first if necessary.

        @param metrics: a tuple of L{txconsul.metrics.metrics.Reported}. All exporters share it: do not change it.
        @return: an awaitable. Until it is complete, further intervals are dropped, so it must end at some time. A
            failure is logged, and the next interval is sent as usual.
        """

    def close():
        """The agent stops, and has cancelled a pending call: close all connections."""


class ICaller(Interface):
    """Handles requests, on this server or by forwarding them to another."""

    def call(method, request, context):
        """
        Send a request.

        @param method: an endpoint's name, such as C{KVS.Get}.
        @param request: the record type that the endpoint declares.
        @param context: a L{txconsul.records.query.Context}.
        @return: the response, or a Deferred of it. It raises, or fails with, only classes of L{txconsul.errors}.
        """
