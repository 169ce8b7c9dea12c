"""Reads and writes of config entries, intentions and the certificate authority."""
