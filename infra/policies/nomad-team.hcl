# What the members of a team may do in Nomad (docs/logins.md). The team's name is filled in, and its host volumes are added.

namespace "TEAM" {
  # Not "write", which includes the creation of dynamic host volumes. Those can displace a kept volume of any team.
  policy = "read"
  capabilities = [
    "submit-job", "dispatch-job", "scale-job", "submit-recommendation",
    "read-logs", "read-fs", "alloc-exec", "alloc-lifecycle",
    "csi-mount-volume", "csi-write-volume",
  ]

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
