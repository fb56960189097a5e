# PostgreSQL on a host volume, so it can run on one node only.
variable "image" {}

job "database" {
  group "main" {
    volume "orders" {
      type            = "host"
      source          = "orders"
      access_mode     = "single-node-writer"
      attachment_mode = "file-system"
    }

    restart {
      attempts = 1
      delay    = "2s"
    }

    reschedule {
      delay          = "10s"
      delay_function = "constant"
      unlimited      = true
    }

    network {
      port "sql" { static = 5432 }
    }

    service {
      name = "postgres"
      port = "sql"

      check {
        type     = "tcp"
        interval = "2s"
        timeout  = "2s"
      }
    }

    task "postgres" {
      driver = "docker"

      config {
        image   = var.image
        command = "database.sh"
        ports   = ["sql"]
      }

      # PostgreSQL's fast shutdown.
      kill_signal = "SIGINT"

      volume_mount {
        volume      = "orders"
        destination = "/data"
      }

      vault {}

      template {
        data        = "DB_PASSWORD={{ with secret \"secret/data/default/database/config\" }}{{ .Data.data.password }}{{ end }}"
        destination = "secrets/database.env"
        env         = true
      }
    }
  }
}
