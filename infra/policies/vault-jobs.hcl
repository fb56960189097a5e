# What Nomad's jobs may do in Vault or OpenBao, when they log in with their workload identity: each reads its own
# secrets, at secret/<namespace>/<job>. NOMAD_LOGIN stands for the accessor of the auth method that they log in with.

path "secret/data/{{identity.entity.aliases.NOMAD_LOGIN.metadata.nomad_namespace}}/{{identity.entity.aliases.NOMAD_LOGIN.metadata.nomad_job_id}}" {
  capabilities = ["read"]
}

path "secret/data/{{identity.entity.aliases.NOMAD_LOGIN.metadata.nomad_namespace}}/{{identity.entity.aliases.NOMAD_LOGIN.metadata.nomad_job_id}}/*" {
  capabilities = ["read"]
}
