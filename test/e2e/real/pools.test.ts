// One Nomad and one local stack, with a pool for each test. The tests start in this order: the longest come first, and
// with them those that have to pause their pool before Drover shrinks it.
import "./pools/hands-off.ts";
import "./pools/capacity.ts";
import "./pools/availability.ts";
