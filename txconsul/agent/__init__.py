"""
The agent (layer 6). Begin with C{lifecycle}, which puts all other packages together. C{delegate.py} declares what a
server agent and a client agent have in common; C{server/delegate.py} and C{client_delegate.py} implement it. The first
lines of each folder say what it contains.
"""
