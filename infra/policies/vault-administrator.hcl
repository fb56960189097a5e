# What administrators may do in Vault (docs/logins.md).

path "*" {
  capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"]
}

# Only the most specific path counts. Without this, the readers' policy would limit administrators who are readers, too.
path "secret/metadata/*" {
  capabilities = ["create", "read", "update", "patch", "delete", "list"]
}
