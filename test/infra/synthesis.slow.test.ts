// The tests that synthesize an app or bundle a function for each case. They share a file, so that the CDK is loaded only once.
import "./automation-stack/company-account.ts";
import "./automation-stack/constructs.ts";
import "./automation-stack/cost-of-parts.ts";
import "./automation-stack/limits.ts";
import "./automation-stack/older-settings.ts";
import "./automation-stack/released.ts";
import "./automation-stack/package.ts";
import "./automation-stack/permissions.ts";
import "./automation-stack/plan.ts";
