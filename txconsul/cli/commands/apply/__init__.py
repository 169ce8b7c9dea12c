"""
C{txconsul apply} and C{txconsul export}: sets, which are directories of files that describe objects of a cluster.

A run reads the files (C{directory}), the records of the last run (C{last_runs}) and the cluster (C{preparation}). It
compares them (C{comparison}), checks permissions, orders the changes (C{entry_order}), and only then writes the objects
and the records (C{writing}). C{kinds} declares what differs between the kinds of objects.
"""
