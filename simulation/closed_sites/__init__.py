"""Datacenters that only dial out, under cuts and restarts."""
