# What the members of a team may do in Nomad (docs/logins.md). The team's name is filled in, and its host volumes are added.

namespace "TEAM" {
  policy = "write"

  variables {
    path "*" {
      capabilities = ["list", "read", "write", "destroy"]
    }
  }
}

# To see where their jobs run, and why one can't be placed.
node {
  policy = "read"
}

node_pool "*" {
  policy = "read"
}

# For CSI volumes.
plugin {
  policy = "read"
}
