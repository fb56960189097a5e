# The deployment of tutorial-story.ts: that of the tutorial, for the test hosts.
name: shop
account: "111111111111"
region: eu-central-1
cluster:
  network: {cidr: 10.77.0.0/16}
  servers: {count: 1}
  software:
    nomad:
      version: 1.11.2
      sha256: &unused {amd64: &any "0000000000000000000000000000000000000000000000000000000000000000", arm64: *any}
    consul: {version: 1.8.7, sha256: *unused}
    vault: {version: 1.21.4, sha256: *unused}
  pools:
    - {name: default, instanceTypes: [m7i.large], minSize: 1, maxSize: 1}
    - name: database
      zone: a
      instanceTypes: [m7i.large]
      minSize: 1
      maxSize: 1
      disruption: {singleReplica: auto}
      volumes: [{name: database, gigabytes: 20, keep: true, backupHours: 1}]
alarms:
  emails: [operations@example.com]
