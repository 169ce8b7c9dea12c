"""Health checks."""

from zope.interface import Attribute, Interface


class ICheck(Interface):
    """One health check."""

    def run():
        """
        Run the check once. The next call comes after the result, or after the agent has cancelled it at its timeout.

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
