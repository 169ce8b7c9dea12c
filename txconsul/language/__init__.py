"""Parsers and formatters: Go's notations, configuration files, filter expressions, templates."""
