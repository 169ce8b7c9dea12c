"""Tests of C{txconsul apply} and C{txconsul export}."""
