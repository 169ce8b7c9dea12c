"""The timeline of a datacenter: each server records events and its load, and a request combines them."""
