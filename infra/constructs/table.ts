import { RemovalPolicy } from "aws-cdk-lib";
import {
  AttributeType,
  BillingMode,
  ProjectionType,
  Table,
  TableEncryption,
} from "aws-cdk-lib/aws-dynamodb";
import type { Construct } from "constructs";
import { TABLE } from "../../core/contracts/stored/table.ts";

/** The one table: records, their journal, and the operator's mode. It stays when the stack is deleted. */
export class NodeTable extends Table {
  constructor(scope: Construct, id: string) {
    super(scope, id, {
      partitionKey: { name: TABLE.partitionKey, type: AttributeType.STRING },
      sortKey: { name: TABLE.sortKey, type: AttributeType.STRING },
      billingMode: BillingMode.PAY_PER_REQUEST,
      encryption: TableEncryption.AWS_MANAGED,
      pointInTimeRecoverySpecification: { pointInTimeRecoveryEnabled: true },
      timeToLiveAttribute: TABLE.expiresAt,
      deletionProtection: true,
      removalPolicy: RemovalPolicy.RETAIN,
    });
    this.addGlobalSecondaryIndex({
      indexName: TABLE.unfinishedIndex,
      partitionKey: { name: TABLE.unfinishedPartitionKey, type: AttributeType.STRING },
      sortKey: { name: TABLE.unfinishedSortKey, type: AttributeType.STRING },
      // With only the keys projected, a write that does not change them costs nothing here.
      projectionType: ProjectionType.KEYS_ONLY,
    });
    this.addGlobalSecondaryIndex({
      indexName: TABLE.overdueIndex,
      partitionKey: { name: TABLE.unfinishedPartitionKey, type: AttributeType.STRING },
      sortKey: { name: TABLE.overdueSortKey, type: AttributeType.STRING },
      // All that the sweep needs to send a tick again without reading the record.
      projectionType: ProjectionType.INCLUDE,
      nonKeyAttributes: [...TABLE.overdueAttributes],
    });
  }
}
