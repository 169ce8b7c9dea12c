"""Auth methods, which verify the bearer token of a login."""

from zope.interface import Attribute, Interface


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
