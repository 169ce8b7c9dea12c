"""
The agent (layer 6). C{startup.py} makes an agent from a command line. C{parts} constructs its parts, and
C{agent.py} starts and stops them. C{delegate.py} declares what a server agent and a client agent have in common;
C{server/delegate.py} and C{client_delegate.py} implement it. The first lines of each folder say what it contains.
"""
