import { Tags } from "aws-cdk-lib";
import type { Construct } from "constructs";
import type { Config } from "../../core/contracts/config/index.ts";
import { DEPLOYMENT_TAG } from "../../core/contracts/names.ts";

/** A change of their tags can replace them, which fails while name and version stay. They cost nothing. */
const IMMUTABLE = ["AWS::ImageBuilder::Component", "AWS::ImageBuilder::ImageRecipe"];

/** Gives all resources in a scope the deployment's tag and the owner's. Launch templates pass them on. */
export function addTags(scope: Construct, { name, tags = {} }: Config): void {
  Tags.of(scope).add(DEPLOYMENT_TAG, name);
  for (const [key, value] of Object.entries(tags)) {
    Tags.of(scope).add(key, value, { excludeResourceTypes: IMMUTABLE });
  }
}
