# What snapshot-servers may do in Consul. There is no smaller rule for snapshots, since they contain all tokens.

acl = "write"
