import {
  DeregisterInstanceCommand,
  ListInstancesCommand,
  RegisterInstanceCommand,
} from "@aws-sdk/client-servicediscovery";
import type { ModelClock } from "../clock.ts";
import { AwsError } from "./context.ts";
import { type Api, operation } from "./operations.ts";

/** Changes are asynchronous. How long they take on AWS has not been measured. */
const CHANGE_SECONDS = 2;

/** AWS Cloud Map with one service. */
export class CloudMapModel {
  /** The addresses that the service's name leads to, by instance. */
  readonly records = new Map<string, string>();
  readonly #changing = new Set<string>();
  readonly #clock: ModelClock;

  constructor(clock: ModelClock) {
    this.#clock = clock;
  }

  /** Sets the record of an instance, or removes it. @throws {AwsError} */
  change(id: string, address: string | undefined): undefined {
    if (this.#changing.has(id)) throw new AwsError("DuplicateRequest", "Already in progress");
    if (!address && !this.records.has(id)) throw new AwsError("InstanceNotFound", id);
    this.#changing.add(id);
    this.#clock.in(CHANGE_SECONDS, () => {
      this.#changing.delete(id);
      if (address) this.records.set(id, address);
      else this.records.delete(id);
    });
  }
}

/** Cloud Map, as far as Drover uses it. */
export function cloudMapApi({ cloudMap }: { readonly cloudMap: CloudMapModel }): Api {
  return {
    name: "servicediscovery",
    operations: [
      operation(ListInstancesCommand, () => ({
        Instances: [...cloudMap.records].map(([Id, AWS_INSTANCE_IPV4]) => ({
          Id,
          Attributes: { AWS_INSTANCE_IPV4 },
        })),
      })),
      operation(RegisterInstanceCommand, ({ InstanceId, Attributes }) =>
        cloudMap.change(InstanceId, Attributes.AWS_INSTANCE_IPV4),
      ),
      operation(DeregisterInstanceCommand, ({ InstanceId }) =>
        cloudMap.change(InstanceId, undefined),
      ),
    ],
  };
}
