The web UI and `txconsul acl token list` show when each token was last used, and `-unused` lists those that are certainly not in use.
