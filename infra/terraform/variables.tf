variable "package" {
  description = "The folder that `drover package` wrote."
  type        = string
}

variable "launch_hooks" {
  description = "Whether new instances wait until Drover has checked them. Set it last, when a drain has worked."
  type        = bool
  default     = false
}
