"""
How an agent starts, reloads and leaves. C{startup.py} makes an agent from its configuration, C{parts} constructs its
parts, and C{agent.py} starts and stops them. This package imports all others of the agent, and none imports it.
"""
