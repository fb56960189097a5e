# yaml-language-server: $schema=../docs/configuration.schema.json
# A throwaway cluster on which every drill can run: docs/getting-started/evaluate.md
# Each instance type has one vCPU, so that the cluster and a replacement fit the quota of a new account.
name: drill
account: "123456789012" # your AWS account
region: eu-central-1
cluster:
  network:
    zones: [a, b, c]
    nat: one
  servers:
    count: 3 # the drill server needs three
    instanceType: m6g.medium
  backup: { objectLock: governance } # a lock that drover destroy can bypass
  pools:
    - name: default
      instanceTypes: [m6g.medium, m7g.medium]
      minSize: 2
      maxSize: 4
      spotPercent: 100 # so that you can interrupt an instance in the drill watch
    - name: database # for the drill database
      zone: a
      instanceTypes: [m6g.medium, m7g.medium]
      minSize: 1
      maxSize: 1
      volumes: [{ name: drill, gigabytes: 1, keep: true, backupDays: 0 }]
alarms:
  emails: [operations@example.com] # your address, for the drill alarm
  okEmails: false
