"""Tests of WAN federation through mesh gateways."""
