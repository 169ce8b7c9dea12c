"""Tests of L{txconsul.features.doctor.reports}."""
