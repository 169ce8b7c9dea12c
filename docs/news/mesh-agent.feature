`txconsul.client.web.twisted.MeshAgent` calls the mesh from treq and twisted.web, and routes each request.
