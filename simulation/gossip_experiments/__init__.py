"""Experiments with gossip pools in virtual time."""
