// What the caller's token may do. Every view asks here, so that the page offers nothing that the node would refuse.

export class Rights {
  /** `caller` is the answer of GET /whoami, or null until that has arrived. */
  constructor(caller = null) {
    const has = (scope) => caller?.scopes.includes(scope) ?? false;
    this.caller = caller;
    this.isAnonymous = caller?.authenticated === false;
    /** Whether it may rerun, dismiss, cancel and pause jobs, and force a start. */
    this.mayControl = has("control");
    this.mayProtect = this.mayControl && !caller.jobs;
    this.mayStart = this.mayControl || has("start");
    /** It is true while the caller is unknown, so that a failing GET /whoami does not hide the jobs. */
    this.mayView = caller === null || this.mayControl || has("view") || has("state");
    /** Whether the node hides commands and output, and shows only the state. */
    this.seesOnlyState = has("state");
    /** Whether a token would give more rights. */
    this.maySignIn = this.isAnonymous && !caller.noTokens && caller.refusal?.code !== "no-tokens";
    /** The name under which the node records the caller's actions. */
    this.name = caller?.user ? `${caller.user} via ${caller.label}` : caller?.label;
    /** The names and patterns to which the token is limited, as text, or null. */
    this.limit = caller?.jobs?.join(", ") ?? null;
  }

  /** The reason why a missing right is missing. */
  get refusal() {
    if (this.caller === null) return "your permissions are still loading";
    if (this.maySignIn) return "sign in to run or repair jobs";
    if (this.caller.refusal?.code === "foreign-host") return "open the node under its own name to run or repair jobs";
    if (this.isAnonymous) return "only a caller on the node's machine may run or repair jobs";
    return this.mayStart ? "your token may only start jobs" : "your token is read-only";
  }

  /** Say in one sentence what the token may do. */
  describe() {
    const verbs = [this.mayView && "view", this.mayControl ? "control" : this.mayStart && "start"].filter(Boolean);
    return `Your token may ${verbs.join(" and ")} ${this.limit ? `only these jobs: ${this.limit}` : "all jobs"}.`;
  }
}
