# yaml-language-server: $schema=../docs/configuration.schema.json
# A throwaway cluster on which every drill can run: docs/getting-started/evaluate.md
name: drill
account: "123456789012" # your AWS account
region: eu-central-1
cluster:
  network:
    zones: [a, b, c]
    nat: one
  servers:
    count: 3 # the drill server needs three
    instanceType: t4g.medium
  pools:
    - name: default
      instanceTypes: [t4g.medium, m6g.medium, m7g.medium]
      minSize: 2
      maxSize: 4
      spotPercent: 100 # so that you can interrupt an instance in the drill watch
    - name: database # for the drill database
      zone: a
      instanceTypes: [t4g.medium, m6g.medium]
      minSize: 1
      maxSize: 1
      volumes: [{ name: drill, gigabytes: 1, keep: true, backupDays: 0 }]
runbooks:
  # Your own role: the drill database starts a runbook.
  principals: ["arn:aws:iam::123456789012:role/YOUR-OPERATORS"]
alarms:
  emails: [operations@example.com] # your address, for the drill alarm
  okEmails: false
