# The Nomad autoscaler, for one pool whose size nothing else sets (docs/tasks/cluster.md#scaling). It removes only empty nodes,
# which suits batch jobs. Give it a role in Drover's configuration:
#
#   platform:
#     jobRoles:
#       - job: autoscaler
#         allow:
#           - actions: ["autoscaling:DescribeAutoScalingGroups", "autoscaling:DescribeScalingActivities", "autoscaling:DescribeInstanceRefreshes"]
#             resources: ["*"]
#           - actions: ["autoscaling:UpdateAutoScalingGroup", "autoscaling:TerminateInstanceInAutoScalingGroup", "autoscaling:CreateOrUpdateTags"]
#             resources: ["arn:aws:autoscaling:*:*:autoScalingGroup:*:autoScalingGroupName/production-batch"]
#
# Then give it a policy in Nomad, and run it:
#
#   printf 'node { policy = "write" }\nnamespace "*" { policy = "read" }\n' |
#     nomad acl policy apply -namespace default -job autoscaler autoscaler -
#   nomad job run autoscaler.nomad.hcl
variable "aws_region" {
  default = "eu-central-1"
}

variable "role_arn" {
  default = "arn:aws:iam::123456789012:role/production.default.autoscaler"
}

variable "group" {
  default = "production-batch"
}

variable "node_pool" {
  default = "batch"
}

variable "node_class" {
  description = "The pool's nodeClass, if it differs from node_pool. This version of the autoscaler measures nodes by class only."
  default     = ""
}

job "autoscaler" {
  # Not the pool that it scales: it would drain its own node.
  node_pool = "default"

  group "autoscaler" {
    task "autoscaler" {
      driver = "docker"

      config {
        image   = "hashicorp/nomad-autoscaler:0.5.0"
        command = "nomad-autoscaler"

        # A job's own policy could name any target, and so borrow this job's rights.
        args = ["agent", "-config", "/local/agent.hcl", "-policy-dir", "/local/policies", "-policy-source-disable-nomad"]
      }

      identity {
        env = true
      }

      identity {
        name = "aws"
        aud  = ["sts.amazonaws.com"]
        ttl  = "1h"
        file = true
      }

      env {
        NOMAD_ADDR                  = "unix:///secrets/api.sock"
        AWS_REGION                  = var.aws_region
        AWS_ROLE_ARN                = var.role_arn
        AWS_WEB_IDENTITY_TOKEN_FILE = "/secrets/nomad_aws.jwt"
      }

      template {
        destination = "local/agent.hcl"
        data        = <<-EOF
          target "aws-asg" {
            driver = "aws-asg"
            config = { aws_region = "${var.aws_region}" }
          }
        EOF
      }

      template {
        destination = "local/policies/pool.hcl"
        data        = <<-EOF
          scaling "pool" {
            enabled = true
            min     = 1
            max     = 50

            policy {
              cooldown            = "10m"
              evaluation_interval = "1m"

              check "memory" {
                source = "nomad-apm"
                query  = "percentage-allocated_memory"
                strategy "target-value" { target = 70 }
              }

              check "cpu" {
                source = "nomad-apm"
                query  = "percentage-allocated_cpu"
                strategy "target-value" { target = 70 }
              }

              target "aws-asg" {
                aws_asg_name           = "${var.group}"
                node_class             = "${var.node_class != "" ? var.node_class : var.node_pool}"
                node_selector_strategy = "empty_ignore_system"
              }
            }
          }
        EOF
      }

      resources {
        cpu    = 100
        memory = 256
      }
    }
  }
}
