"""Starts MiniStack, whose CloudFormation then also creates, changes, imports and deletes the volumes of its EC2."""

from ministack.app import main
from ministack.services import ec2
from ministack.services.cloudformation import changesets, provisioners


def create(_logical_id, properties, stack):
    volume = ec2._new_volume_id()
    ec2._volumes[volume] = {
        "VolumeId": volume,
        "State": "available",
        "CreateTime": ec2._now_ts(),
        "Attachments": [],
        "MultiAttachEnabled": False,
        "SnapshotId": "",
        "Iops": 3000,
        "Throughput": 125,
    }
    ec2._tags[volume] = list(properties["Tags"])
    return update(volume, {}, properties, stack)


def update(volume, _before, properties, _stack):
    ec2._volumes[volume].update(properties)
    return volume, {}


provisioners._RESOURCE_HANDLERS["AWS::EC2::Volume"] = {
    "create": create,
    "update": update,
    "delete": lambda volume, _properties: ec2._volumes.pop(volume),
    "import": lambda identifier: (identifier["VolumeId"], {}),
}
changesets._IMPORT_LOOKUPS["AWS::EC2::Volume"] = (
    ("VolumeId",),
    lambda volume: None if volume in ec2._volumes else f"{volume} does not exist",
)
main()
