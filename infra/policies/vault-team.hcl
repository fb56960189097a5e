# What the members of a team may do in Vault (docs/logins.md). The team's name is filled in.

path "secret/+/TEAM/*" {
  capabilities = ["create", "read", "update", "patch", "delete", "list"]
}

# Only the most specific path counts. Without this, the readers' policy would limit members who are readers, too.
path "secret/metadata/TEAM/*" {
  capabilities = ["create", "read", "update", "patch", "delete", "list"]
}

# The web UI begins at the top, where it shows the names of all teams.
path "secret/metadata/" {
  capabilities = ["list"]
}
