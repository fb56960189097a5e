# What the Nomad autoscaler needs to scale the services of one namespace. See docs/tasks/autoscaling.md.
#
# A job's scaling policy may name any job as its target. So with a second namespace here, or with "*", the authors of one
# namespace could scale the jobs of another.
namespace "default" {
  capabilities = [
    # To find the jobs' `scaling` blocks.
    "list-scaling-policies",
    "read-scaling-policy",

    # For a group's count and reservations, its allocations, and their use of CPU and memory.
    "read-job",

    "scale-job",
  ]
}
