import { SSMClient } from "@aws-sdk/client-ssm";
import {
  createIntroductions,
  type IntroductionsConfig,
  type IntroductionsOptions,
} from "../core/clients/aws/parameter-store.ts";
import { createConsul } from "../core/clients/consul/index.ts";
import {
  type HttpResponse,
  ResponseTooLargeError,
  type Transport,
  TransportError,
} from "../core/clients/http/transport.ts";
import type { ServerKind } from "../core/clients/http/variables.ts";
import { createNomad } from "../core/clients/nomad/index.ts";
import type { LoginMethod } from "../core/clients/vault/login.ts";
import { createVaultSession, type VaultSession } from "../core/clients/vault/session.ts";
import type { Introductions } from "../core/cluster/ports/aws.ts";
import type { Consul, Nomad } from "../core/cluster/ports/cluster.ts";
import type { Clock } from "../core/engine/ports/index.ts";
import {
  type AclSession,
  createConsulSession,
  createNomadSession,
} from "../lambdas/rotate-tokens/clients/sessions.ts";
import {
  type AgentTokens,
  type AgentTokensOptions,
  createAgentTokens,
} from "../lambdas/rotate-tokens/kinds/consul-agent-tokens.ts";
import type { Surroundings } from "../lambdas/runtime/compose.ts";
import { createSweepConsulClient } from "../lambdas/sweep/clients/cluster.ts";
import type { SweepConsulClient } from "../lambdas/sweep/ports.ts";
import { inProcessClients } from "./aws/clients.ts";
import type { AwsModel } from "./aws/model.ts";
import type { ApiName } from "./aws/operations.ts";
import type { MemoryTable } from "./aws/table.ts";
import { answerConsul, answerOfAgent } from "./consul/http.ts";
import type { ConsulModel } from "./consul/model.ts";
import { type FaceRequest, type Headers, SERVER_ERRORS } from "./face.ts";
import { answerNomad } from "./nomad/http.ts";
import type { NomadModel } from "./nomad/model.ts";
import { answerVault } from "./vault/http.ts";
import type { VaultModel } from "./vault/model.ts";

/** The real client of Nomad, without sockets. @param token @default the management token */
export function modelNomadPort(model: NomadModel, token = model.managementToken): Nomad {
  return createNomad(optionsFor(inProcessNomad(model), token, model.state));
}

/** The calls that rotations make to Nomad, in the same way. */
export function modelNomadSession(
  model: NomadModel,
  token = model.managementToken,
  transport = inProcessNomad(model),
): AclSession {
  return createNomadSession(optionsFor(transport, token, model.state));
}

/** The real client of Consul, without sockets. @param token @default the management token */
export function modelConsulPort(model: ConsulModel, token = model.managementToken): Consul {
  return createConsul(optionsFor(inProcessConsul(model), token, model));
}

/** What the sweep reads of Consul, in the same way. */
export function modelConsulSurvey(
  model: ConsulModel,
  token = model.managementToken,
): SweepConsulClient {
  return createSweepConsulClient(optionsFor(inProcessConsul(model), token, model));
}

/** The calls that rotations make to Consul, in the same way. */
export function modelConsulSession(
  model: ConsulModel,
  token = model.managementToken,
  transport = inProcessConsul(model),
): AclSession {
  return createConsulSession(optionsFor(transport, token, model));
}

/** The tokens of Consul's agents, set through each agent's own API. */
export function modelAgentTokens(
  model: ConsulModel,
  addressOf: AgentTokensOptions["addressOf"],
): AgentTokens {
  const consul = optionsFor(inProcessConsul(model), model.managementToken, model);
  const transportTo = (address: string) => inProcessConsulAgent(model, address);
  // Agents are reached at the port of the servers.
  return createAgentTokens({
    consul: { ...consul, address: "http://model:8500" },
    addressOf,
    transportTo,
  });
}

/** Without retries, which would wait in real time. */
function optionsFor(transport: Transport, token: string, clock: Clock) {
  return {
    address: "model:",
    token: async () => token,
    transport,
    retry: { retries: 0 },
    now: () => clock.now().getTime(),
  };
}

export function modelVaultSession(
  model: VaultModel,
  login: LoginMethod,
  transport = inProcessVault(model),
): VaultSession {
  const { clock } = model;
  return createVaultSession({
    address: "model:",
    transport,
    retry: { retries: 0 },
    login,
    clock,
  });
}

export function inProcessNomad(model: NomadModel): Transport {
  return waitingForLeader(
    5,
    carryTo((request) => answerNomad(model, request)),
  );
}

export function inProcessConsul(model: ConsulModel): Transport {
  return waitingForLeader(
    7,
    carryTo((request) => answerConsul(model, request)),
  );
}

/** A server without a leader holds a request before it refuses, so a caller with less patience gets no answer. */
function waitingForLeader(holdSeconds: number, transport: Transport): Transport {
  return {
    ...transport,
    async send(request, timeout = Number.POSITIVE_INFINITY) {
      const answer = await transport.send(request);
      if (answer.body === SERVER_ERRORS["no-leader"].message && timeout <= holdSeconds * 1_000)
        throw new TransportError(`${transport.address}: no complete response in time`);
      return answer;
    },
  };
}

export function inProcessVault(model: VaultModel): Transport {
  return carryTo((request) => answerVault(model, request));
}

/** @param address of an agent, such as `http://10.0.0.1:8500`. */
function inProcessConsulAgent(model: ConsulModel, address: string): Transport {
  const { hostname } = new URL(address);
  return carryTo((request) => {
    const agent = [...model.members.agents.values()].find((each) => each.address === hostname);
    return agent && answerOfAgent(model, agent.name, request);
  }, address);
}

/** Carries requests to a model without sockets. @param answer gives undefined when no server answers. */
function carryTo(
  answer: (
    request: FaceRequest & { readonly headers: Headers },
  ) => HttpResponse | undefined | Promise<HttpResponse | undefined>,
  address = "model:",
): Transport {
  return {
    address,
    async send({
      method,
      path,
      headers = {},
      body = "",
      maxResponseBytes = Number.POSITIVE_INFINITY,
    }) {
      const lower = Object.entries(headers).map(([name, value]) => [name.toLowerCase(), value]);
      const named: Headers = Object.fromEntries(lower);
      const token = named["x-nomad-token"] ?? named["x-consul-token"];
      const result = await answer({ method, url: path, headers: named, token, body });
      if (!result) throw new TransportError(`${address}: connection refused`);
      if (result.body.length > maxResponseBytes)
        throw new ResponseTooLargeError("the answer is too long");
      return result;
    },
    close() {},
  };
}

interface Models {
  readonly aws: AwsModel;
  readonly nomad?: NomadModel;
  readonly consul?: ConsulModel;
  readonly vault?: VaultModel;
}

/** What functions reach when they run on models: no sockets, no text, and no time but the model's. */
export function modelSurroundings(
  { aws, nomad, consul, vault }: Models,
  table: MemoryTable,
  onCall: OnCall = () => {},
): Required<Surroundings> {
  const transports = {
    nomad: nomad && inProcessNomad(nomad),
    consul: consul && inProcessConsul(consul),
    vault: vault && inProcessVault(vault),
  };
  let ids = 0;
  return {
    clock: aws.clock,
    // Its time stands still while somebody waits for an answer.
    within: (work) => work,
    retry: { retries: 0 },
    newId: () => `${(++ids).toString(16).padStart(8, "0")}-0000-4000-8000-000000000000`,
    openClient: inProcessClients(aws, onCall),
    openTable: table.open,
    // To gather calls for some real milliseconds is worth nothing where a call costs none.
    batchScheduler: queueMicrotask,
    probe: aws.siteNetwork.probe,
    transportTo(server, address) {
      if (server === "consul-agent" && consul) return inProcessConsulAgent(consul, address);
      const transport = server !== "consul-agent" && transports[server];
      if (!transport) throw new Error(`there is no model of ${server} at ${address}`);
      return {
        ...transport,
        send(request, timeout) {
          onCall(server, `${request.method} ${request.path.split("?")[0]}`);
          return transport.send(request, timeout);
        },
      };
    },
  };
}

/** Hears of each request that leaves a function: to whom, and what it asks. */
export type OnCall = (system: ApiName | ServerKind, request: string) => void;

/** Parameter Store's port. Account and region are the model's. */
export function modelIntroductionsPort(
  aws: AwsModel,
  config: Omit<IntroductionsConfig, "account" | "region">,
  options: IntroductionsOptions = {},
): Introductions {
  const { account, region, clock } = aws;
  const client = inProcessClients(aws)(SSMClient);
  const all = { batchScheduler: queueMicrotask, ...options };
  return createIntroductions(client, { ...config, account, region }, clock, all);
}
