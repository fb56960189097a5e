# The deployment of rebuild-story.ts.
name: test
account: "111111111111"
region: eu-central-1
cluster:
  network: {cidr: 10.77.0.0/16}
  servers: {count: 3}
  software:
    nomad:
      version: 1.11.2
      sha256: &unused {amd64: &any "0000000000000000000000000000000000000000000000000000000000000000", arm64: *any}
    consul: {version: 1.8.7, sha256: *unused}
    vault: {version: 1.21.4, sha256: *unused}
  pools:
    - {name: default, instanceTypes: [m7i.large], minSize: 1, maxSize: 1, disruption: {singleReplica: auto}}
rotate:
  consul: { tokenSecret: test/cluster/consul-management-token }
  nomad: { tokenSecret: test/cluster/nomad-management-token }
  of:
    - { name: consul-gossip, kind: consul-gossip-key, secret: test/cluster/consul-gossip-key, startedBy: schedule, graceSeconds: 60 }
    - { name: nomad-gossip, kind: nomad-gossip-key, secret: test/cluster/nomad-gossip-key, startedBy: schedule, graceSeconds: 60 }
alarms:
  emails: [operations@example.com]
