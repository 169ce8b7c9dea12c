Facts about the machine come from psutil, which is now installed on Linux too. Systems without epoll use Twisted's reactor for kqueue, or else that for poll.
