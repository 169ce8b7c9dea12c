`apply`, `history` and `undo` show a changed line below its rule or section, and compare long values quickly.
