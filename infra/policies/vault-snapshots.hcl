# What snapshot-servers may do in Vault.

path "sys/storage/raft/snapshot" {
  capabilities = ["read"]
}
