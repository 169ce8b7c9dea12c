"""
Construct the parts of an agent from its configuration, in groups by subject.

A group gets the groups that it needs as arguments, so they can be made in only one order: C{basic}, C{cluster},
C{requests}, C{local}, C{serving}, and C{certificate} or C{secured}. Where an earlier part calls a later one, it has an
attribute with a harmless default, which the later group sets once. An event with several listeners has C{listen()}.
Services start in the order in which they are added. The features join after C{serving}.

An optional part is imported where it is made, so that other agents do not load its code.
"""
