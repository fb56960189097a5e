/** The statements that the policy of Drover's bus always has, and what each keeps others from doing. */
export const BUS_DENIALS = {
  DenyOthers: "give Drover orders",
  DenyForgedOutcomes: "forge notifications",
  DenyOtherRunbooks: "start runbooks",
} as const;

export type BusStatement = keyof typeof BUS_DENIALS | "AllowListed" | "AllowRunbooks";

/** CloudFormation knows a statement by this id alone, whichever bus it belongs to. */
export function busStatementId(deployment: string, statement: string): string {
  return `${deployment}-${statement}`;
}
