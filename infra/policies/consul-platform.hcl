# What the platform's tasks may do in Consul: the role nomad-platform-tasks.

# Prometheus reads the servers' metrics.
agent_prefix "" {
  policy = "read"
}

# Traefik and Prometheus read the catalog.
node_prefix "" {
  policy = "read"
}

service_prefix "" {
  policy = "read"
}
