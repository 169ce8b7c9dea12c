The command line has support for Windows, `lock` and `watch` included, tried only in an imitation on Linux; an agent there says that it needs Linux, macOS or WSL.
