"""The database in memory: tables, indexes, sorted rows and watches."""
