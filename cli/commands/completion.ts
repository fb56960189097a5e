import { Argument, Command } from "commander";
import { print } from "../output.ts";

/**
 * The scripts call `drover` for candidates, so they stay current after an upgrade. Without candidates they complete file names.
 */
const SCRIPTS = {
  bash: `_drover() {
  COMPREPLY=($(drover completion bash -- "\${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null))
}
complete -o default -F _drover drover`,
  zsh: `_drover() {
  local -a found=($(drover completion zsh -- "\${(@)words[2,CURRENT]}" 2>/dev/null))
  if (( $#found )); then compadd -a found; else _files; fi
}
compdef _drover drover`,
  fish: `function __drover_complete
  set -l word (commandline -ct)
  set -l found (drover completion fish -- (commandline -opc)[2..] "$word" 2>/dev/null)
  if set -q found[1]; printf '%s\\n' $found; else; __fish_complete_path "$word"; end
end
complete -c drover -f -a '(__drover_complete)'`,
} as const;

/** `drover completion`. @param programFor builds the program, and loads the command that the typed words name. */
export function completionCommand(
  programFor: (words: readonly string[]) => Promise<Command>,
): Command {
  return new Command("completion")
    .description("print the script that completes commands and options in your shell")
    .addArgument(new Argument("<shell>", "your shell").choices(Object.keys(SCRIPTS)))
    .argument("[words...]", "used by the script: print the completions of the last word")
    .addHelpText(
      "after",
      `
Put one of these into the shell's start file:
  eval "$(drover completion bash)"     # ~/.bashrc
  eval "$(drover completion zsh)"      # ~/.zshrc, after compinit
  drover completion fish | source      # ~/.config/fish/config.fish`,
    )
    .action(async (shell: keyof typeof SCRIPTS, words: readonly string[]) => {
      if (words.length === 0) return print(SCRIPTS[shell]);
      const [before, prefix = ""] = [words.slice(0, -1), words.at(-1)];
      const found = candidates(await programFor(before), before, prefix.startsWith("-"));
      for (const word of found) if (word.startsWith(prefix)) print(word);
    });
}

function candidates(
  program: Command,
  before: readonly string[],
  isOption: boolean,
): readonly string[] {
  const command = before.reduce(
    (parent, word) => parent.commands.find((each) => each.name() === word) ?? parent,
    program,
  );
  const previousOption = command.options.find(({ long, short }) =>
    [long, short].includes(before.at(-1) ?? ""),
  );
  if (previousOption?.required) return previousOption.argChoices ?? [];
  const help = command.createHelp();
  if (isOption) return help.visibleOptions(command).flatMap(({ long }) => long ?? []);
  return [
    ...help.visibleCommands(command).map((each) => each.name()),
    ...(command.registeredArguments[0]?.argChoices ?? []),
  ];
}
