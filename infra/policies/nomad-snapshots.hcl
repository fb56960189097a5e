# What snapshot-servers may do in Nomad.

operator {
  capabilities = ["snapshot-save"]
}
