// Reads the sentences that releases up to 2.9, and their plugins, have stored or sent without a code. Behind a load
// balancer, such a node may answer this page. cronstable/model/older_texts.py does the same for the commands.

const PARENT_NOT_OK = / (failed|has no result|was (cancelled|interrupted|skipped)|is disabled)(,|;| and |$)/;

/** Return the `skip_cause` that an admission rule's words for a skip stand for, or null. */
export function readSkipCause(detail) {
  return PARENT_NOT_OK.test(detail) ? "parent-not-ok" : null;
}

/** Return the fields `code` and `values` of an error, as far as the page decides by them. */
export function readRefusal(text) {
  if (text === "a valid token is needed") return { code: "token-needed" };
  // If force would override a refusal, its text ends in that advice.
  return { code: "other", values: { cause: text.replace(/; [^;]*$/, "") } };
}

/** Return the faults in the error of a reload, if it says that the node uses the rest of its configuration. */
export function readFaults(error) {
  return error?.match(/^only a part of the configuration can be used: (.*)/s)?.[1];
}
