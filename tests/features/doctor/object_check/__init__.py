"""Tests of L{txconsul.features.doctor.object_check}."""
