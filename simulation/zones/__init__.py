"""A simulation of redundancy zones."""
