# Keeps its data on the disk of one node. See docs/tasks/storage.md.

variable "pool" {
  type    = string
  default = "default"
}

job "host-example" {
  node_pool = var.pool

  group "writer" {
    count = 1

    volume "data" {
      type            = "host"
      source          = "host-example"
      access_mode     = "single-node-writer"
      attachment_mode = "file-system"
    }

    # Only one node fits, so a long delay after crashes would only add downtime.
    reschedule {
      max_delay = "2m"
    }

    task "writer" {
      driver = "docker"

      config {
        image = "public.ecr.aws/docker/library/busybox:1.37"
        init  = true
        args  = ["sh", "-c", "echo started on ${node.unique.name} >>/data/starts && cat /data/starts && exec sleep 365d"]
      }

      volume_mount {
        volume      = "data"
        destination = "/data"
      }

      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
