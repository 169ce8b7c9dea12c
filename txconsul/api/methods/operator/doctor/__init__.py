"""
The rules of C{txconsul doctor}: from what agents report to what is wrong.

Each rule is a pure function. A rule says nothing about a healthy datacenter.
"""

from txconsul.api.methods.operator.doctor.certificates import expires_soon
from txconsul.api.methods.operator.doctor.diagnosis import diagnose

__all__ = ["diagnose", "expires_soon"]
