# The Nomad autoscaler, for the services of the namespace in which it runs. It needs autoscaler.policy.hcl, and no AWS
# permissions. See docs/tasks/autoscaling.md.

# Not "autoscaler": the job of that name sizes a pool, and this one would get its ACL policy and its IAM role.
job "service-autoscaler" {
  group "autoscaler" {
    # Two replicas would both scale. While this one restarts, the services keep their counts.
    count = 1

    meta {
      drover_single_replica = "restart"
    }

    task "autoscaler" {
      driver = "docker"

      config {
        image   = "hashicorp/nomad-autoscaler:0.5.0"
        command = "nomad-autoscaler"

        # Nomad's metrics, Nomad as the target and the strategies are loaded without a configuration file.
        args = ["agent", "-nomad-namespace", "${NOMAD_NAMESPACE}"]
      }

      # Its workload identity is its NOMAD_TOKEN.
      identity {
        env = true
      }

      env {
        NOMAD_ADDR = "unix://${NOMAD_SECRETS_DIR}/api.sock"
      }

      resources {
        cpu    = 100
        memory = 256
      }
    }
  }
}
