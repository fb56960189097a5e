# What submit-jobs needs of Nomad: the token of platform.nomadTokenSecret.

namespace "platform" {
  capabilities = ["parse-job", "read-job", "submit-job", "csi-register-plugin"]

  # To create Grafana's password. The token can't read it.
  variables {
    path "nomad/jobs/*" {
      capabilities = ["write"]
    }
  }
}

# The log collector reads from Docker.
host_volume "docker-socket" {
  policy = "read"
}
