`txconsul invite create -output FILE` writes the invitation to a file that only its owner can read.
