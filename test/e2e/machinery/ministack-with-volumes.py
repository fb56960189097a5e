"""Starts MiniStack, whose CloudFormation then also creates, changes, imports and deletes the volumes of its EC2,
deploys a template in which only the outputs have changed, reads one from a virtual-hosted S3 URL,
and imports a bucket by its name. Its Lambda answers from a copy of a function's configuration."""

import re

from ministack.app import main
from ministack.services import ec2, lambda_svc
from ministack.services.cloudformation import changesets, helpers, provisioners, stacks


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


class ExecutableChanges(list):
    """On AWS, a change set that changes only outputs is empty but executable: https://github.com/aws/aws-cdk/pull/2029."""

    def __bool__(self):
        return True


def resolve_with_outputs(template, *rest, resolve=changesets._resolve_props_for_diff):
    return {**resolve(template, *rest), "Outputs": template.get("Outputs")} if template else {}


def diff_with_outputs(before, after, *rest, diff=changesets._diff_resources):
    changes = diff(before, after, *rest)
    return changes if before.get("Outputs") == after.get("Outputs") else ExecutableChanges(changes)


def parse_as_path_style(url, parse=helpers.urlparse):
    return parse(re.sub(r"^https://([^./]+)\.(s3\.[^/]+)", r"https://\2/\1", url))


imported = {}


def deploy_with_imports(name, stack_id, *rest, imports=None, deploy=changesets._deploy_stack_async, **options):
    imported[stack_id] = imports or {}
    return deploy(name, stack_id, *rest, imports=imports, **options)


def validate_with_imports(*args, validate=stacks._validation_errors):
    """The name of a bucket that ImportExistingResources has found is no conflict. cdk bootstrap relies on that."""
    found = imported.pop(args[6], {})
    return [error for error in validate(*args) if error[0] not in found or error[2] != "NAME_CONFLICT_VALIDATION"]


def describe_copy(config, describe=lambda_svc._fn_config_out):
    """Half a second after an update, a thread removes keys from the configuration, which fails an update that is reading it."""
    return describe(config.copy())


lambda_svc._fn_config_out = describe_copy
changesets._deploy_stack_async = deploy_with_imports
stacks._validation_errors = validate_with_imports
helpers.urlparse = parse_as_path_style
changesets._resolve_props_for_diff = resolve_with_outputs
changesets._diff_resources = diff_with_outputs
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
