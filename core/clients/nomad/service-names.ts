import type { ServiceKey, TaskGroup } from "../../cluster/ports/workloads.ts";

interface Service {
  readonly Name: string;
  readonly Provider: string;
}

interface Template {
  readonly EmbeddedTmpl: string;
  readonly ChangeMode: string;
  readonly Once: boolean;
  readonly LeftDelim: string;
  readonly RightDelim: string;
}

/** Where a task group registers and looks up services. */
export interface ServiceScope {
  readonly namespace: string;
  /** Consul Enterprise keeps the services of its namespaces apart. Drover compares only those of the default one. */
  readonly isInDefaultConsulNamespace: boolean;
  /** The variables that are the same for every replica. */
  readonly variables: ReadonlyMap<string, string>;
}

/**
 * The services that a task group registers, and those whose changes restart its tasks.
 * @param templates those of the tasks that keep running.
 */
export function serviceNamesOf(
  services: readonly Service[],
  templates: readonly Template[],
  scope: ServiceScope,
): Pick<TaskGroup, "consulServices" | "registers" | "restartsWith"> {
  const own = services.flatMap((each) => interpolated(each, scope));
  const inConsul = own.filter((each) => isInConsul(each) && scope.isInDefaultConsulNamespace);
  const consulServices = [...new Set(inConsul.map(({ Name }) => Name.toLowerCase()))];
  const watched = templates.filter(({ ChangeMode, Once }) => ChangeMode === "restart" && !Once);
  const registers = keysOf(own, scope);
  const restartsWith = keysOf(watched.flatMap(servicesReadBy), scope);
  return {
    ...(consulServices.length > 0 && { consulServices }),
    ...(registers.length > 0 && { registers }),
    ...(restartsWith.length > 0 && { restartsWith }),
  };
}

/**
 * Nomad's servers have already replaced `JOB`, `TASKGROUP`, `TASK` and `BASE`. Its clients replace all other variables, so a name
 * with an unknown variable is left out.
 */
function interpolated(service: Service, { variables }: ServiceScope): Service | [] {
  const Name = service.Name.replace(/\$\{(\w+)\}/g, (whole, key) => variables.get(key) ?? whole);
  return Name && !Name.includes("${") ? { ...service, Name } : [];
}

function isInConsul({ Provider }: Service): boolean {
  return Provider !== "nomad";
}

/** Consul ignores a name's case and Nomad's namespaces. Nomad's own registry ignores neither. */
function keysOf(services: readonly Service[], scope: ServiceScope): ServiceKey[] {
  const keys = services.flatMap((each): ServiceKey | [] => {
    if (!isInConsul(each)) return `nomad:${scope.namespace}/${each.Name}`;
    return scope.isInDefaultConsulNamespace ? `consul:${each.Name.toLowerCase()}` : [];
  });
  return [...new Set(keys)];
}

/**
 * A lookup with a literal query, which is `tag.name?options@datacenter~near|filter`, or a part of that with the name.
 * `nomadService 2 (env "NOMAD_ALLOC_ID") "api"` picks some of the replicas.
 */
const LOOKUP =
  /(?<![\w.$])(service|connect|nomadService)\s+(?:\d+\s+(?:\([^()]{0,99}\)|\S{1,99})\s+)?["`](?:[\w=:.-]{1,199}\.)?([\w-]+)["`?@~|]/g;

function servicesReadBy({ EmbeddedTmpl, LeftDelim, RightDelim }: Template): Service[] {
  const actions = EmbeddedTmpl.split(LeftDelim || "{{")
    .slice(1)
    .map((rest) => rest.split(RightDelim || "}}", 1).join())
    .filter((action) => !/^(- )?\/\*/.test(action));
  return actions
    .flatMap((action) => [...action.matchAll(LOOKUP)])
    .map(([, call, Name = ""]) => ({
      Name,
      Provider: call === "nomadService" ? "nomad" : "consul",
    }));
}
