import { basename } from "node:path/posix";
import { type Parameter, paginateGetParametersByPath, SSMClient } from "@aws-sdk/client-ssm";
import { introductionsPath } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { certificatePaths } from "../../core/contracts/stored/certificates.ts";
import { openClient } from "../../views/sources/aws.ts";
import { ok, type Result, unsure } from "./finding.ts";

/**
 * Whether machines get certificates in this account. A machine requests one by overwriting an SSM parameter that is
 * tagged for it. So IAM has to allow that write, and Parameter Store has to record the instance as the writer. One
 * issued certificate proves both.
 */
export async function checkCertificates(config: Config): Promise<Result[]> {
  if (!config.cluster) return [];
  const paths = certificatePaths(introductionsPath(config.name));
  const [issued] = await readFirstPage(paths.issued);
  if (issued) return [ok(`${machineOf(issued)} has requested and received a certificate`)];
  const requests = await readFirstPage(paths.requests);
  const submitted = requests.find(({ Value }) => Value?.includes("publicKey"));
  if (submitted) {
    const text = `no machine has a certificate yet, although ${machineOf(submitted)} has requested one`;
    return [unsure(text, "if this lasts, see drover docs alarms certificate-request-failed")];
  }
  const [emptyRequest] = requests;
  if (!emptyRequest) return [];
  const text =
    "no machine has requested a certificate yet: the machines are still installing, or are denied ssm:PutParameter";
  return [unsure(text, `if this lasts: drover history ${machineOf(emptyRequest)}`)];
}

const machineOf = ({ Name = "" }: Parameter): string => basename(Name);

/** The first non-empty page of the parameters under a path. Earlier pages can be empty. */
async function readFirstPage(Path: string): Promise<Parameter[]> {
  const pages = paginateGetParametersByPath({ client: openClient(SSMClient) }, { Path });
  for await (const { Parameters = [] } of pages) if (Parameters.length > 0) return Parameters;
  return [];
}
