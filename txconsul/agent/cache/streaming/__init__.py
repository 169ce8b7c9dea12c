"""
An agent reads the health of services from subscriptions, in which servers send only the changes.
"""
