# Sends the output of every Docker task to CloudWatch Logs or S3. See docs/logs.md.

# Vector does not negotiate the version of Docker's API, and Docker 25 accepts 1.44 at most. This release has bollard
# 0.20.2, which sends no version. Bollard 0.22 sends 1.53, so read Vector's Cargo.lock before you raise this.
variable "image" {
  type    = string
  default = "ghcr.io/vectordotdev/vector:0.57.0-distroless-static"
}

variable "to" {
  type    = string
  default = "cloudwatch"
}

variable "destination" {
  type = string
}

variable "region" {
  type = string
}

variable "role_arn" {
  type = string
}

variable "datacenters" {
  description = "Only those of the sites, if Docker ships the logs of the other nodes."
  type        = list(string)
  default     = ["*"]
}

variable "files" {
  type = map(string)
}

locals {
  sink = {
    inputs   = ["describe"]
    region   = var.region
    encoding = { codec = "json", except_fields = ["folder", "timestamp"] }
    # Holds the lines while AWS can't be reached. This is the smallest size that Vector accepts.
    buffer = { type = "disk", max_size = 268435488 }
    # The check would need permission to list and read.
    healthcheck = { enabled = false }
  }

  # Vector refuses a template that does not begin with fixed text.
  sinks = {
    cloudwatch = {
      type                 = "aws_cloudwatch_logs"
      group_name           = var.destination
      stream_name          = "jobs/{{ namespace }}/{{ folder }}/{{ node }}"
      create_missing_group = false
    }
    s3 = {
      type        = "aws_s3"
      bucket      = var.destination
      key_prefix  = "jobs/{{ namespace }}/{{ folder }}/%Y-%m-%dT%H/"
      compression = "gzip"
      framing     = { method = "newline_delimited" }
      batch       = { timeout_secs = 60 }
    }
  }

  vector = {
    data_dir = "/alloc/data"
    timezone = "UTC"
    sources = {
      docker = { type = "docker_logs", include_labels = ["com.hashicorp.nomad.alloc_id"] }
    }
    transforms = {
      describe = { type = "remap", inputs = ["docker"], source = var.files["describe.vrl"] }
    }
    sinks = { aws = merge(local.sink, local.sinks[var.to]) }
  }
}

job "vector" {
  namespace   = "platform"
  type        = "system"
  node_pool   = "all"
  datacenters = var.datacenters
  priority    = 80

  group "vector" {
    volume "docker" {
      type      = "host"
      source    = "docker-socket"
      read_only = true
    }

    ephemeral_disk {
      size   = 600
      sticky = true
    }

    # A system job is not rescheduled, so its task must never give up.
    restart {
      attempts = 3
      interval = "2m"
      mode     = "delay"
    }

    task "vector" {
      driver       = "docker"
      kill_timeout = "30s"

      config {
        image = var.image
        args  = ["--config", "/local/vector.json", "--graceful-shutdown-limit-secs", "25"]
      }

      volume_mount {
        volume      = "docker"
        destination = "/var/run/docker.sock"
        read_only   = true
      }

      template {
        destination     = "local/vector.json"
        data            = jsonencode(local.vector)
        left_delimiter  = "<<<"
        right_delimiter = ">>>"
      }

      identity {
        name = "aws"
        aud  = ["sts.amazonaws.com"]
        ttl  = "1h"
        file = true
      }

      env {
        AWS_REGION                  = var.region
        AWS_ROLE_ARN                = var.role_arn
        AWS_WEB_IDENTITY_TOKEN_FILE = "${NOMAD_SECRETS_DIR}/nomad_aws.jwt"
      }

      resources {
        cpu    = 100
        memory = 256
      }
    }
  }
}
