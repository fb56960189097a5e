# What the tasks of Nomad's jobs may do in Consul, when they log in with their workload identity.
# It applies to all namespaces, so it allows no keys: give these to the role nomad-<namespace>-tasks.

node_prefix "" {
  policy = "read"
}

service_prefix "" {
  policy = "read"
}
