"""Certificate authorities of the service mesh."""

from zope.interface import Attribute, Interface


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
        @return: an L{ICAProvider}, or an L{IPrimaryCAProvider} if L{validate} refuses secondary datacenters.
        """


class IPrimaryCAProvider(Interface):
    """
    A certificate authority (CA) for the service mesh, with one configuration. Only the leader calls it, except for
    C{vouch}. Calls may overlap. These methods suffice in the primary datacenter.

    The awaitables fail with classes of L{txconsul.errors}, whose text clients see. Of other exceptions, only the type
    and the place are reported. A call is cancelled after 30 seconds. A certificate is refused unless it has the
    requested key and names, and is issued under the active root. That of a CA needs a subject key identifier, and a
    leaf certificate needs that as its authority key identifier.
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


class ICAProvider(IPrimaryCAProvider):
    """A CA that works in secondary datacenters too. The primary calls only C{forget} of these methods, if it exists."""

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
