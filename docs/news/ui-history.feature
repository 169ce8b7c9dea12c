The page History of the web UI lists who has changed what, with the differences and the command that undoes each change, and the history of a key names its authors.
