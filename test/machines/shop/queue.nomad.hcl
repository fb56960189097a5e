# Redis, whose disk moves with it.
variable "image" {}

job "queue" {
  group "main" {
    ephemeral_disk {
      migrate = true
    }

    network {
      port "redis" { static = 6379 }
    }

    service {
      name = "redis"
      port = "redis"

      check {
        type     = "tcp"
        interval = "2s"
        timeout  = "2s"
      }
    }

    task "redis" {
      driver = "docker"

      config {
        image   = var.image
        command = "redis-server"
        args    = ["--dir", "/alloc/data", "--appendonly", "yes", "--protected-mode", "no"]
        ports   = ["redis"]
      }
    }
  }
}
