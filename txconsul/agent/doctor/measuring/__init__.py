"""Measures the links from this agent to servers, while the doctor runs."""
