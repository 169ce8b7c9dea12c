"""
The rules of C{txconsul doctor}: from what agents report to what is wrong.

Each rule is a pure function. A rule says nothing about a healthy datacenter.
"""

from txconsul.features.doctor.rules.diagnosis import diagnose

__all__ = ["diagnose"]
