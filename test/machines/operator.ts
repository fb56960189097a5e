import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { GetSecretValueCommand, SecretsManagerClient } from "@aws-sdk/client-secrets-manager";
import { GetParameterCommand, SSMClient } from "@aws-sdk/client-ssm";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { caParameter } from "../../core/contracts/stored/certificates.ts";
import { clusterSecrets } from "../../core/contracts/stored/first-start.ts";
import { CONFIG_FILE, FOLDER } from "./settings.ts";

/** The variables that `drover connect` prints, for somebody inside the VPC. */
export async function operatorVariables() {
  const { name, nomad, consul, vault } = readConfigFile(CONFIG_FILE);
  const secrets = clusterSecrets(name);
  const read = async (SecretId: string) => {
    const secret = await new SecretsManagerClient().send(new GetSecretValueCommand({ SecretId }));
    return JSON.parse(secret.SecretString ?? "");
  };
  const { Parameter } = await new SSMClient().send(
    new GetParameterCommand({ Name: caParameter(name) }),
  );
  const ca = join(FOLDER, `cluster-ca-${process.pid}.pem`);
  writeFileSync(ca, Parameter?.Value ?? "");
  return {
    NOMAD_ADDR: nomad.address,
    NOMAD_CACERT: ca,
    NOMAD_TOKEN: (await read(secrets.nomadManagementToken)).token,
    CONSUL_HTTP_ADDR: consul?.address,
    CONSUL_CACERT: ca,
    CONSUL_HTTP_TOKEN: (await read(secrets.consulManagementToken)).token,
    VAULT_ADDR: vault?.address,
    VAULT_CACERT: ca,
    VAULT_TOKEN: (await read(secrets.vaultKeys)).rootToken,
    CURL_CA_BUNDLE: process.env.NODE_EXTRA_CA_CERTS,
  };
}

if (import.meta.main) {
  const [command = "bash", ...args] = process.argv.slice(2);
  const env = { ...process.env, ...(await operatorVariables()) };
  process.exitCode = spawnSync("env", [command, ...args], { env, stdio: "inherit" }).status ?? 1;
}
