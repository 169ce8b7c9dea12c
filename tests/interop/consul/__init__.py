"""Tests with HashiCorp's Consul."""
