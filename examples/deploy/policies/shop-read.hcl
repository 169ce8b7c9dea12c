key_prefix "shop/" {
  policy = "read"
}
