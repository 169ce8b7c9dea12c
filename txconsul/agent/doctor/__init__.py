"""Collects what C{txconsul operator doctor} evaluates: the reports of this agent and of the servers."""
