// One file, since loading the CDK takes longer than all these checks together.
import "./automation-stack/cluster.ts";
import "./automation-stack/cluster-page.ts";
import "./automation-stack/cluster-access.ts";
import "./automation-stack/life-cycle.ts";
import "./automation-stack/limits.ts";
import "./automation-stack/roles.ts";
import "./automation-stack/functions.ts";
import "./automation-stack/ingress-and-metrics.ts";
import "./automation-stack/older-settings.ts";
import "./automation-stack/permissions.ts";
import "./automation-stack/made-secrets.ts";
import "./automation-stack/rotation.ts";
import "./automation-stack/software.ts";
import "./automation-stack/triggers.ts";
import "./automation-stack/platform-parts.ts";
