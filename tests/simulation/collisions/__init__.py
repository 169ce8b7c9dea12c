"""
Random writes with very few names, which collide in every way: by letter case, twice in a list, empty, or as C{*}.

L{writes} makes the requests, and L{run} sends them to a server in memory and checks its state.
"""
