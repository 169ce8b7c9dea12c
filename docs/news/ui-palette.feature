The web UI's search finds tags and the IDs of instances, and reads the services anew each time it is opened.
