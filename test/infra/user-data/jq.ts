import { execFileSync } from "node:child_process";
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

let script: string | undefined;

/**
 * Bash that runs the real jq, but only once for the same arguments and the same content of their files. jq 1.6 takes
 * 40 ms to start, more than everything else that the machines' scripts do. Standard input and errors are passed through.
 */
export function cachedJq(): string {
  if (script) return script;
  const paths = execFileSync("bash", ["-c", "command -v jq sha256sum"], { encoding: "utf8" });
  const [jq, sha256sum] = paths.split("\n");
  script = `[ -f "\${!#}" ] || exec ${jq} "$@"
    question=()
    for word; do
      [ ! -f "$word" ] || IFS= read -rd '' word <"$word"
      question+=("\${#word} $word")
    done
    digest=$(${sha256sum} <<<"\${question[*]}")
    known=${mkdtempSync(join(tmpdir(), "drover-jq-"))}/\${digest%% *}
    if [ ! -e "$known.status" ]; then
      ${jq} "$@" >"$known.output" 2>"$known.errors"
      echo $? >"$known.status"
    fi
    [ ! -s "$known.errors" ] || exec ${jq} "$@"
    IFS= read -rd '' output <"$known.output"
    printf %s "$output"
    read -r status <"$known.status"
    exit "$status"`;
  return script;
}
