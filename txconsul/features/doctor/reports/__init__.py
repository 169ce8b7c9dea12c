"""Collects what C{txconsul doctor} evaluates: the reports of this agent and of the servers."""
