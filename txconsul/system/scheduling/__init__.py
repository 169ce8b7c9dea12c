"""Decides when work runs on the reactor: cores, timers, long work and repeated queries."""
