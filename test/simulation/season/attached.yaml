# Written by drover init. "drover docs configuration" describes every field.
# mode: observe changes nothing, and "drover outcomes --since 7d" lists what Drover would have done.
# Set it to act, and deploy again, to have nodes drained.
# heal.enabled: true has the agents of unhealthy nodes restarted, and the nodes replaced.
# With heal.reboot, healing also reboots a hung host that has local data: "drover docs data-rules".
name: shop
mode: act
account: "111111111111"
region: eu-central-1
vpc:
  id: vpc-00000000
  cidr: 10.0.0.0/16
  availabilityZones:
    - eu-central-1a
    - eu-central-1b
    - eu-central-1c
  privateSubnetIds:
    - subnet-00000000
    - subnet-00000001
    - subnet-00000002
  serverSecurityGroupIds: []
nomad:
  address: http://nomad.shop.test:4646
  tokenSecret: drover/nomad-token
nodeNames: host-name
groups:
  - prefix: clients-
    keepTerminateHook: true
    join:
      nodePool: default
    heal:
      probeJob: { id: node-probe }
      enabled: true
      reboot: true
    disruption:
      # In a voluntary drain of a node, a service with one replica gets a second one first if its job
      # deploys with a canary. Any other is restarted on another node, and is down meanwhile. With "block" it
      # keeps its node instead. So do host paths and host volumes, until a rule gives their data up; a restart begins
      # with an empty allocation folder. Recycle Bin keeps an ended instance's disks for seven days,
      # at the price of EBS: "drover docs local-data".
      singleReplica: auto
      # A service that stays down raises an urgent alarm. To exempt jobs, such as those of a namespace for development:
      rules: [{namespace: dev, mayBeDown: true}]
  - name: build
    keepTerminateHook: true
    join:
      nodePool: build
    heal:
      probeJob: { id: node-probe }
      enabled: true
      reboot: true
    disruption:
      # In a voluntary drain of a node, a service with one replica gets a second one first if its job
      # deploys with a canary. Any other is restarted on another node, and is down meanwhile. With "block" it
      # keeps its node instead. So do host paths and host volumes, until a rule gives their data up; a restart begins
      # with an empty allocation folder. Recycle Bin keeps an ended instance's disks for seven days,
      # at the price of EBS: "drover docs local-data".
      singleReplica: auto
      # A service that stays down raises an urgent alarm. To exempt jobs, such as those of a namespace for development:
      rules: [{namespace: dev, mayBeDown: true}]
rotate: {}
runbooks:
  principals:
    - arn:aws:iam::111111111111:role/operators
replay:
  principals:
    - arn:aws:iam::111111111111:role/operators
alarms:
  emails:
    - operations@shop.test
  okEmails: false
consul:
  address: http://consul.shop.test:8500
  tokenSecret: drover/consul-token
