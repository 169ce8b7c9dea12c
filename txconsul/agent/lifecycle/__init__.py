"""
How an agent starts, reloads and leaves. C{parts} constructs its parts, and C{agent.py} starts and stops them. This
package imports all others of the agent, and none imports it. L{txconsul.assembly.startup} makes the agent.
"""
