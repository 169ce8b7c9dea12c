`ProcessCluster.start_uvicorn` runs an application in the mesh of a test, and the demo has such a service if uvicorn is installed.
