# What Drover's functions need of Nomad: the token that nomad.tokenSecret or nomad.tokenFromVault gives.

node {
  policy = "write"
}

# While the servers have no leader or no quorum, Drover does nothing of its own choice.
operator {
  policy = "read"
}

# Anything narrower than read-job everywhere hides allocations. With a smoke job, add "submit-job" in its namespace.
# scale-job gives a task group with drover_surge in its meta a second copy while it moves.
# alloc-lifecycle stops single allocations: for disruption.rebalance, a replica that keeps failing its checks, and batch runs in a drain.
namespace "*" {
  capabilities = ["read-job", "scale-job", "alloc-lifecycle"]
}

# To test a node on which tasks fail. A rule for a namespace replaces the one for "*". So if heal.probeJob is in a namespace
# with other jobs, give that "submit-job" together with all three capabilities above.
namespace "drover-probe" {
  capabilities = ["read-job", "submit-job"]
}
