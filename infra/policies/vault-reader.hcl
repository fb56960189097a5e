# What readers may do in Vault (docs/logins.md): see which secrets there are and when they changed, but no value.

path "secret/metadata/*" {
  capabilities = ["read", "list"]
}
