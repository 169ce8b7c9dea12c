"""Tests with other people's programs and libraries."""
