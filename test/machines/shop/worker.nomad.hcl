# Ships the queued orders. The story runs it under two names. It has no check, and gives up sooner than by default.
variable "image" {}

job "worker" {
  group "main" {
    restart {
      attempts = 1
      delay    = "2s"
    }

    task "worker" {
      driver = "docker"

      config {
        image   = var.image
        command = "python3"
        args    = ["/usr/local/bin/shop.py", "worker"]
      }

      vault {}

      template {
        data        = "DB_PASSWORD={{ with secret (printf \"secret/data/default/%s/config\" (env \"NOMAD_JOB_ID\")) }}{{ .Data.data.password }}{{ end }}"
        destination = "secrets/database.env"
        env         = true
      }
    }
  }
}
