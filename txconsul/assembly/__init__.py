"""Puts an agent together from its configuration: the core in C{agent}, and the features."""
