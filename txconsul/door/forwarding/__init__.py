"""Requests that another server must run: the leader, any server, or one of another datacenter."""
