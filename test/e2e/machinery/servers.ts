import { writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { CreateAliasCommand, CreateKeyCommand, KMSClient } from "@aws-sdk/client-kms";
import { sealKeyAlias } from "../../../core/contracts/config/cluster.ts";
import { setUpRotationOverHttp } from "../../../local/vault/set-up.ts";
import {
  makeDroverToken,
  makeRotateToken,
  startRealConsul,
} from "../../contract-suites/consul/real-consul.ts";
import { asOperator, setUpOpenBao, startRealOpenBao } from "../../contract-suites/vault/openbao.ts";
import { until } from "../../helpers/wait.ts";
import type { Servers } from "../settings.ts";
import { ACCOUNT, emulatorEnvironment, harmless, type Processes, REGION } from "./processes.ts";
import { program } from "./programs.ts";

interface Running {
  readonly servers: Servers;
  stop(): Promise<void>;
}

interface Stoppable {
  log(): string;
  stop(): Promise<void>;
}

/**
 * Starts a real Consul and a real OpenBao and sets them up for Drover as docs/ tells operators
 * to.
 */
export async function startServers(processes: Processes): Promise<Running> {
  const started: (Stoppable & { readonly name: string })[] = [];
  async function stop(): Promise<void> {
    for (const { name, log, stop } of started) {
      await writeFile(processes.logFile({ name }), log());
      await stop();
    }
  }
  try {
    const consul = await startRealConsul({ bin: program("consul") });
    started.push({ ...consul, name: "consul" });
    const openBao = await startRealOpenBao({ bin: program("openbao") });
    started.push({ ...openBao, name: "openbao" });
    const { address, serfAddress, managementToken } = consul;
    const droverToken = await makeDroverToken(consul);
    const rotateToken = await makeRotateToken(consul);
    const drover = await setUpOpenBao(openBao);
    const rotate = await asOperator(openBao, setUpRotationOverHttp);
    return {
      servers: {
        consul: { address, serfAddress, managementToken, droverToken, rotateToken },
        openBao: { address: openBao.address, rootToken: openBao.rootToken, drover, rotate },
      },
      stop,
    };
  } catch (error) {
    await stop();
    throw error;
  }
}

/**
 * Starts MiniStack and waits until it answers.
 * @returns the environment for whoever talks to it.
 */
export async function startMiniStack(
  processes: Processes,
  { port, folder }: { port: number; folder: string },
): Promise<NodeJS.ProcessEnv> {
  const endpoint = `http://127.0.0.1:${port}`;
  const env = emulatorEnvironment(endpoint, folder);
  const command = {
    name: "ministack",
    command: join(dirname(program("ministack")), "python"),
    args: [join(import.meta.dirname, "ministack-with-volumes.py")],
    cwd: folder,
    env: {
      ...harmless(env, /^(AWS_\w+|NO_PROXY)$/i),
      HOME: folder,
      BIND_HOST: "127.0.0.1",
      // In the URLs of queues.
      MINISTACK_HOST: "127.0.0.1",
      GATEWAY_PORT: String(port),
      MINISTACK_ACCOUNT_ID: ACCOUNT,
      MINISTACK_REGION: REGION,
      // It would open ports for these too.
      IOT_MTLS_ENABLED: "0",
      SFTP_ENABLED: "0",
    },
  };
  const { ended } = processes.start(command);
  const isReady = () =>
    fetch(`${endpoint}/_ministack/ready`).then(
      ({ ok }) => ok,
      () => false,
    );
  await until(() => Promise.race([ended.then(() => true), isReady()]));
  return env;
}

/** Creates a deployment's seal key in the MiniStack at this port. */
export async function createSealKey(port: number, deployment: string): Promise<void> {
  const credentials = { accessKeyId: "test", secretAccessKey: "test" };
  const kms = new KMSClient({ endpoint: `http://127.0.0.1:${port}`, region: REGION, credentials });
  const { KeyMetadata } = await kms.send(new CreateKeyCommand());
  const alias = { AliasName: sealKeyAlias(deployment), TargetKeyId: KeyMetadata?.KeyId };
  await kms.send(new CreateAliasCommand(alias));
}
