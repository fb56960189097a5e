# yaml-language-server: $schema=../docs/configuration.schema.json
# A cheap test cluster: one server, one pool of clients, one NAT gateway. docs/tasks/cluster.md says how to deploy it.
name: small
account: "123456789012" # your AWS account
region: eu-central-1
cluster:
  network:
    zones: [a, b, c]
    nat: one
  servers:
    count: 1 # production needs 3
    instanceType: t4g.medium
  pools:
    - name: default # runs the jobs that name no node pool
      instanceTypes: [t4g.medium]
      minSize: 1
      maxSize: 3
rotate: {} # warns before Drover's own credentials expire. To rotate yours: docs/tasks/rotate.md
runbooks:
  # Who may drain, replace and roll machines.
  principals: ["arn:aws:iam::123456789012:role/YOUR-OPERATORS"]
alarms:
  off: true
  because: This is a trial.
