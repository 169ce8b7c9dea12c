"""
C{txconsul apply} and C{txconsul export}: sets, which are directories of files that describe objects of a cluster.

A run reads the files (C{directory}) and the cluster (C{cluster}), compares them (C{comparison}), checks permissions,
orders the changes (C{entry_order}), and only then writes. C{kinds} declares what differs between the kinds of objects.
"""
