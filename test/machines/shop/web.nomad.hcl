# Takes orders through Traefik. Its check does not ask the database.
variable "image" {}

job "web" {
  group "main" {
    count          = 2
    shutdown_delay = "5s"

    network {
      mode = "bridge"
      port "http" { to = 8080 }
    }

    service {
      name = "web"
      port = "http"
      tags = ["traefik.enable=true"]

      check {
        type     = "http"
        path     = "/health"
        interval = "2s"
        timeout  = "2s"
      }
    }

    task "web" {
      driver = "docker"

      config {
        image   = var.image
        command = "python3"
        args    = ["/usr/local/bin/shop.py", "web"]
      }

      vault {}

      template {
        data        = "DB_PASSWORD={{ with secret \"secret/data/default/web/config\" }}{{ .Data.data.password }}{{ end }}"
        destination = "secrets/database.env"
        env         = true
      }
    }
  }
}
