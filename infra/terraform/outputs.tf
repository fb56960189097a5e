output "table" {
  description = "DROVER_TABLE of the command drover."
  value       = aws_cloudformation_stack.drover.outputs["TableName"]
}

output "bus" {
  description = "DROVER_BUS of the command drover."
  value       = aws_cloudformation_stack.drover.outputs["BusName"]
}

output "security_group_id" {
  description = "The security group of Drover's functions, which have to reach Nomad, Consul and Vault."
  value       = aws_cloudformation_stack.drover.outputs["SecurityGroupId"]
}

output "introduction_policy_arn" {
  description = "Attach it to the role of the instances, if the configuration has the section introduction."
  value       = lookup(aws_cloudformation_stack.drover.outputs, "IntroductionPolicyArn", null)
}
