# What the Nomad agent of a machine needs of Consul, in a cluster that Drover creates. Each machine's token has this
# policy and the identity of its own node.

# To learn Consul's version and ports.
agent_prefix "" {
  policy = "read"
}

# To find Nomad's servers, and to answer DNS queries.
node_prefix "" {
  policy = "read"
}

# To register itself, and to deregister the services of tasks that have ended.
service_prefix "" {
  policy = "write"
}
