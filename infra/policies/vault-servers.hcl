# What join-server and drain-server need of Vault. In a cluster that Drover has created, it is part of the policy `drover`.

path "sys/storage/raft/autopilot/state" {
  capabilities = ["read"]
}

path "sys/storage/raft/remove-peer" {
  capabilities = ["update"]
}

path "sys/step-down" {
  capabilities = ["update", "sudo"]
}
