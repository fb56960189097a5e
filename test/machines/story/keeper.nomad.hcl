# Serves what it has read from Vault and Nomad with its workload identities.

job "keeper" {
  group "keeper" {
    network {
      port "http" { to = 8080 }
    }

    service {
      name = "keeper"
      port = "http"
    }

    task "keeper" {
      driver      = "docker"
      kill_signal = "SIGKILL"

      config {
        image = "public.ecr.aws/docker/library/busybox:1.37"
        args  = ["httpd", "-f", "-p", "8080", "-h", "/local"]
        ports = ["http"]
      }

      vault {}

      template {
        destination = "local/index.html"
        change_mode = "noop"
        data        = <<-EOT
          {{ with secret "secret/data/default/keeper/config" }}{{ .Data.data.value }}{{ end }}
          {{ with nomadVar "nomad/jobs/keeper" }}{{ .value }}{{ end }}
        EOT
      }

      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
