service {
  name    = "web"
  address = "127.0.0.1"
  port    = 8000
  check { http = "http://127.0.0.1:8000/", interval = "1s" }
}
