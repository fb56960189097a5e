import { readFileSync } from "node:fs";
import { CfnDocument } from "aws-cdk-lib/aws-ssm";
import type { Construct } from "constructs";
import type { Config } from "../../core/contracts/config/index.ts";
import type { PublishedRotation } from "../../core/contracts/config/rotation.ts";
import {
  RAFT_PEER,
  recoverDocument,
  reloadDocument,
  restartDocument,
  retireDocument,
  UNIT_NAME,
} from "../../core/contracts/names.ts";

/** The document with which heal-node restarts the agents of a node. */
export function restartAgents(scope: Construct, { name, groups }: Config): CfnDocument {
  return agentsDocument(scope, "RestartAgents", {
    name: restartDocument(name),
    description: "Drover: restarts a node's agents and shows how they are then",
    actions: ["restart"],
    // One more for Docker.
    mostUnits: Math.max(...groups.map(({ heal }) => heal.units.length)) + 1,
  });
}

/** The document with which rotate-tokens makes agents read a secret again. */
export function reloadAgents(
  scope: Construct,
  deployment: string,
  rotations: readonly PublishedRotation[],
): CfnDocument {
  return agentsDocument(scope, "ReloadAgents", {
    name: reloadDocument(deployment),
    description: "Drover: has agents read a secret anew and shows how they are then",
    actions: ["reload", "restart"],
    mostUnits: Math.max(...rotations.map(({ reload }) => reload?.units.length ?? 0)),
  });
}

/** The document that makes a server's agents leave raft and stop, start again, or restart. */
export function retireServer(scope: Construct, { name }: Config): CfnDocument {
  return serverDocument(scope, "RetireServer", {
    name: retireDocument(name),
    description:
      "Drover: makes the Nomad and Consul of a server leave raft and stop, or restarts its agents",
    step: "retireServer",
    file: "retire-server.sh",
    timeoutSeconds: 300,
    parameters: { Action: { type: "String", allowedValues: ["stop", "start", "restart"] } },
  });
}

/** The document of `drover recover`. No function may send it. */
export function recoverServer(scope: Construct, { name }: Config): CfnDocument {
  return serverDocument(scope, "RecoverServer", {
    name: recoverDocument(name),
    description: "Drover: makes the surviving servers the only raft peers",
    step: "recoverServer",
    file: "recover-server.sh",
    timeoutSeconds: 900,
    parameters: {
      Action: { type: "String", allowedValues: ["stop", "start"] },
      Peers: { type: "String", default: "", allowedPattern: `^(${RAFT_PEER}( ${RAFT_PEER})*)?$` },
    },
  });
}

interface ServerDocumentProps {
  readonly name: string;
  readonly description: string;
  readonly step: string;
  readonly file: string;
  readonly timeoutSeconds: number;
  /** Besides `Units`. */
  readonly parameters: object;
}

function serverDocument(scope: Construct, id: string, props: ServerDocumentProps): CfnDocument {
  const { name, description, step, file, timeoutSeconds, parameters } = props;
  const script = readFileSync(new URL(file, import.meta.url), "utf8");
  const inputs = {
    timeoutSeconds: String(timeoutSeconds),
    runCommand: script.trimEnd().split("\n"),
  };
  return new CfnDocument(scope, id, {
    name,
    documentType: "Command",
    updateMethod: "NewVersion",
    content: {
      schemaVersion: "2.2",
      description,
      parameters: {
        Units: { type: "String", allowedPattern: "^(consul|nomad|vault)( (consul|nomad|vault))*$" },
        ...parameters,
      },
      mainSteps: [{ action: "aws:runShellScript", name: step, inputs }],
    },
  });
}

/** Systemd units, separated by single spaces. The pattern lets no other text into the script. */
const UNITS = `^${UNIT_NAME}( ${UNIT_NAME})*$`;
/** The time that the script gives each unit. */
const SECONDS_EACH = 60;

interface AgentsDocumentProps {
  readonly name: string;
  readonly description: string;
  /** The actions that a command can choose. The first is the default. */
  readonly actions: readonly ("restart" | "reload")[];
  /** The most units that a command names. */
  readonly mostUnits: number;
}

function agentsDocument(scope: Construct, id: string, props: AgentsDocumentProps): CfnDocument {
  const { name, description, actions, mostUnits } = props;
  const script = readFileSync(new URL("tell-agents.sh", import.meta.url), "utf8");
  return new CfnDocument(scope, id, {
    name,
    documentType: "Command",
    documentFormat: "JSON",
    // CloudFormation can't replace a resource that has a name of its own.
    updateMethod: "NewVersion",
    content: {
      schemaVersion: "2.2",
      description,
      parameters: {
        Units: {
          type: "String",
          description: "systemd units, separated by spaces, in the order of their turn",
          allowedPattern: UNITS,
        },
        Action: {
          type: "String",
          description: "what systemd does with them",
          allowedValues: actions,
          default: actions[0],
        },
      },
      mainSteps: [
        {
          action: "aws:runShellScript",
          name: "restartAgents",
          inputs: {
            // One unit's time more, to show the state of all.
            timeoutSeconds: String((mostUnits + 1) * SECONDS_EACH),
            runCommand: script.trimEnd().split("\n"),
          },
        },
      ],
    },
  });
}
