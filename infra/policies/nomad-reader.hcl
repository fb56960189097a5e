# What readers may do in Nomad (docs/logins.md): see jobs and nodes, but no logs, files or variables.

namespace "*" {
  policy = "read"
}

node {
  policy = "read"
}

node_pool "*" {
  policy = "read"
}

plugin {
  policy = "read"
}
