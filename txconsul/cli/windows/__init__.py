"""What the command line does differently on Windows. Other systems never import these modules."""
