// Chooses the nodes for each call, and decides when a call gives up. Start with `Cluster.call`. All times are milliseconds.
//
// A call can send the same request to several nodes; each such HTTP request is a "copy". The call starts with the preferred node
// (members.js). If that node fails, or stays silent for the "hedge delay", the next node gets a copy too. The first "final"
// response wins: a success, or an error that every node would return. Sending several copies is safe, because a request takes
// effect only once, however often it is sent.
//
// A node "refuses" a call if it is unreachable, or if it "denies" access: TLS or the authentication fails. Temporary errors of
// the cluster, such as NO_QUORUM, aren't refusals: the call retries them until it times out or is canceled.

import { setMaxListeners } from "node:events";
import { clearInterval, clearTimeout, setTimeout } from "./clock.js";
import { isDenial, UNAVAILABLE, unreachable } from "./errors.js";
import { now } from "./lease.js";
import { Members } from "./members.js";
import { OutageWarning } from "./outage.js";
import { onAbort } from "./signals.js";
import { SlowNodeDetector } from "./slow-node.js";
import { Transport } from "./transport.js";

/** The timeout of calls that don't wait in a lock's queue. It leaves time for several elections of a Raft leader. */
export const CALL_TIMEOUT_MS = 15_000;
export const HEDGE_DELAY_MAX_MS = 2_000;
/**
 * The maximum number of copies of one call that are open at one node. A second copy uses another connection, which helps if the
 * network has silently dropped the first one.
 */
export const COPIES_MAX = 2;
/** Replaces that number for a load balancer, which may pass several copies in a row to a node that hangs. */
export const BALANCER_COPIES_MAX = 5;
/**
 * How long a call continues while all nodes refuse it. It doesn't fail immediately, because the nodes may not know a new access
 * token yet.
 */
export const REFUSAL_MAX_MS = 3_000;
/** A node refuses a client immediately. So it has accepted a poll that was open for this long. */
export const ACCEPTED_MS = 2_000;
/** How long a call keeps its connection to a node without a leader. */
export const ELECTION_PATIENCE_MS = 10_000;
/** Replaces that time if a new connection to the same endpoint may reach another node. */
export const BALANCER_PATIENCE_MS = 1_000;
const STANDBY_TIMEOUT_MS = 5_000;

/** Returns the hedge delay of renewals and other calls that a healthy node answers immediately. */
export function renewHedgeDelay(ttl) {
  return Math.min(HEDGE_DELAY_MAX_MS, Math.max(250, Math.floor(ttl / 10)));
}

/** Returns how long a node may keep a poll open. A node that hangs delays a grant by this time. */
export function pollWait(ttl) {
  return Math.min(Math.floor(ttl / 3), 20_000);
}

/** Returns the hedge delay of a poll that waits. */
export function pollHedgeDelay(ttl) {
  return pollWait(ttl) + 1_000;
}

/**
 * Returns the pause between a failed copy and the next one. It grows with each failure, up to a quarter of the hedge delay or
 * 1 s. So waiters retry less often than renewals, and don't overload a slow cluster.
 */
function nextPause(pause, hedgeDelay) {
  const longest = Math.min(1_000, hedgeDelay / 4);
  return Math.min(pause + longest / 5, longest);
}

/** A client has no `close`. Its sessions and calls refer to its `Cluster`, so garbage has only idle connections left. */
const garbage = new FinalizationRegistry((transport) => transport.closeIdle());

export class Cluster {
  #members;
  #transport;
  outage = new OutageWarning();

  constructor(settings) {
    this.#members = new Members(settings.endpoints);
    this.#transport = new Transport(settings);
    this.slowNode = new SlowNodeDetector(this.#members, this.#transport);
    garbage.register(this, this.#transport);
  }

  /** Returns whether the two clients have a node in common. */
  isSameAs(other) {
    const theirs = other.#members.list().map(({ endpoint }) => endpoint);
    return this.#members.list().some(({ endpoint }) => theirs.includes(endpoint));
  }

  /**
   * Sends copies of a request to one node after the other. Returns the first success as `{ body, sent }`, or else
   * `{ error, status, hasTimedOut }`. Earlier copies stay open. If they were canceled after the hedge delay, no copy would ever
   * finish on a slow network.
   *
   * `hedgeDelay` is how long the call waits for one node before it also asks the next. The other options can be omitted.
   * `outlastsOutages` lets the call continue while no node is reachable. `onFailure` is called for each failed copy.
   * `grace` is how long the other copies may continue after the call, because canceling them closes their connections.
   * A call that can outlive its callers has `isWanted`, which returns whether one is still waiting. Such a call doesn't keep the
   * process alive, so its callers must. `waiter` names one of them for the outage warning, and `wait` is the request's `wait_ms`.
   */
  async call(operation, content, limits) {
    const { hedgeDelay, timeout, signal, outlastsOutages, onFailure, isPoll, grace, isWanted, waiter, wait = 0 } = limits;
    if (signal?.aborted) return { error: signal.reason };
    const nodes = this.#members.list();
    const attempts = new Attempts(nodes, outlastsOutages);
    const done = new AbortController();
    setMaxListeners(COPIES_MAX * nodes.length + BALANCER_COPIES_MAX, done.signal);
    const copyLimits = { signal: done.signal, timeout: hedgeDelay + CALL_TIMEOUT_MS, isPoll, isWanted: isWanted ?? (() => true) };
    const startTimer = (action, delay) => isWanted ? setTimeout(action, delay).unref() : setTimeout(action, delay);
    let pause = 0;
    let nextCopy, deadline, stopListening, outageCheck;
    let hasEnded = false;
    const callBegan = now().steady;
    try {
      return await new Promise((resolve) => {
        const sendCopy = async () => {
          const lateDns = onFailure && !attempts.clearestError() && attempts.openCopies() > 0 && this.#dnsError(nodes[0]);
          if (lateDns) onFailure(lateDns);
          if (nextCopy && waiter) outageCheck ??= this.#watchOutage(attempts, nodes[0], waiter, callBegan + wait);
          const node = attempts.start(this.#members.balancer(), hedgeDelay);
          const isFallback = node?.endpoint !== nodes[0].endpoint;
          // Behind a load balancer, all learned addresses may be silent. They must not use up the lease.
          const delay = node?.tokenBase && isFallback ? Math.min(hedgeDelay, HEDGE_DELAY_MAX_MS) / 4 : hedgeDelay;
          nextCopy = startTimer(sendCopy, delay);
          if (!node) return;
          // The last good addresses have led nowhere, so the nodes may have moved.
          if (attempts.hasTriedAllInVain(node) && copyLimits.isWanted()) this.#transport.nameOf(node.endpoint)?.demand();
          if (node.openCopies === 1) node.isSent = false;
          else if (!this.#canOvertakeHandshake(node, isPoll)) this.#transport.avoid(node.endpoint, isPoll);
          const began = now().steady;
          const outcome = await this.#transport.post(node, operation, content, copyLimits, () => (node.isSent = true));
          if (hasEnded) return;
          if (!outcome.error || outcome.isFinal) {
            this.outage.noteResponse();
            if (isFallback) this.#members.preferred = node.endpoint;
            if (outcome.body?.addresses) this.#members.learn(outcome.body.addresses);
            for (const { endpoint } of this.#members.reachable()) this.#transport.nameOf(endpoint)?.prefetch();
            return resolve(outcome);
          }
          // The context may be meant for a proxy, and not for the nodes behind it.
          if (node.tokenBase && outcome.error.code === "TLS_FAILED") outcome.error = unreachable(outcome.error.detail);
          if (!node.tokenBase || outcome.status) onFailure?.(outcome.error);
          if (!this.#keepsConnection(node, outcome, now().steady - callBegan, hedgeDelay)) {
            this.#transport.avoid(node.endpoint, isPoll);
          }
          // The first network error of a node adds no pause, so that even a short call tries all nodes.
          if (outcome.status || node.error) pause = nextPause(pause, hedgeDelay);
          const error = attempts.fail(node, outcome, isPoll && now().steady - began >= ACCEPTED_MS);
          if (error) return resolve({ error });
          clearTimeout(nextCopy);
          nextCopy = startTimer(sendCopy, pause);
        };
        const giveUp = () => resolve({ error: this.#explain(attempts, nodes[0], timeout), hasTimedOut: true });
        if (timeout) deadline = startTimer(giveUp, timeout);
        stopListening = onAbort(signal, () => resolve({ error: signal.reason }));
        sendCopy();
      });
    } finally {
      clearTimeout(nextCopy);
      clearTimeout(deadline);
      clearInterval(outageCheck);
      stopListening?.();
      hasEnded = true;
      // The copy that has ended the call still counts as open.
      if (grace && attempts.openCopies() > 1 && !signal?.aborted) abortLater(done, grace, signal);
      else done.abort("the call has ended");
    }
  }

  /** Opens or uses a connection to a second node if that is due, so that a renewal needs no TLS handshake after a failover. */
  async keepStandby(signal) {
    const node = !signal.aborted && this.#members.dueStandby();
    if (!node) return;
    // Any principal may make this call, and a follower answers it without the leader.
    const { error } = await this.#transport.post(node, "me", "{}", {
      signal,
      timeout: STANDBY_TIMEOUT_MS,
      isWanted: () => false,
    });
    this.#members.standby = error ? undefined : node.endpoint;
  }

  /** Starts to watch a call whose first copy has failed or is late. A call that is about to fail needs no warning. */
  #watchOutage(attempts, firstNode, waiter, dueAt) {
    const since = Math.min(dueAt, now().steady);
    const explain = () => this.#explain(attempts, firstNode, now().steady - since);
    return this.outage.watch(since, () => attempts.willGiveUp ? undefined : waiter(), explain);
  }

  /** Returns why a call has had no response for this long. */
  #explain(attempts, firstNode, time) {
    return attempts.clearestError() ?? this.#dnsError(firstNode) ??
      unreachable(`no node responded within ${Math.round(time)} ms`);
  }

  /** Returns whether a failure came from a node that works, or only waits for an election. New handshakes would add to its load. */
  #keepsConnection({ endpoint }, { status, isFromCluster }, callAge, hedgeDelay) {
    const patience = this.#members.isNode(endpoint) ? ELECTION_PATIENCE_MS : Math.min(BALANCER_PATIENCE_MS, hedgeDelay);
    return status === 429 || (status >= 500 && isFromCluster && callAge < patience);
  }

  /** Returns whether another call has freed a connection while this one is still connecting. That connection works. */
  #canOvertakeHandshake(node, isPoll) {
    return !node.isSent && this.#transport.hasIdle(node.endpoint, isPoll);
  }

  /** Explains a call that has no failed copy yet, because its DNS lookups are still running. */
  #dnsError({ endpoint }) {
    const trouble = this.#transport.nameOf(endpoint)?.trouble();
    return trouble ? unreachable(`no node has responded, and ${trouble}`) : undefined;
  }
}

/** Aborts after the delay, or as soon as the signal does. */
function abortLater(controller, delay, signal) {
  const abort = () => {
    clearTimeout(timer);
    stopListening();
    controller.abort("the call has ended");
  };
  const timer = setTimeout(abort, delay).unref();
  const stopListening = onAbort(signal, abort);
}

/** Remembers what happened to the copies of one call. */
class Attempts {
  /** The node whose turn is next comes first. */
  #nodes;
  /** The time since which all nodes are unreachable or deny access. It is undefined if they aren't. */
  #refusedSince;
  /** How long the call continues in that state, unless most nodes deny access. */
  #outageMax;
  /** True if the call fails soon unless a node stops refusing it. */
  willGiveUp = false;

  constructor(nodes, outlastsOutages) {
    this.#nodes = nodes.map((node) => ({ ...node, copies: 0, openCopies: 0 }));
    this.#outageMax = outlastsOutages ? Infinity : REFUSAL_MAX_MS;
  }

  /**
   * Chooses the node for the next copy, and counts the copy as open. It takes a node with the fewest open copies, in
   * round-robin order. Returns undefined if every node already has COPIES_MAX.
   */
  start(balancer, hedgeDelay) {
    const stuck = this.#stuckBalancer(balancer, hedgeDelay);
    const node = stuck ?? this.#nodes.reduce((best, other) => (other.openCopies < best.openCopies ? other : best));
    if (!stuck && node.openCopies >= COPIES_MAX) return undefined;
    node.askedAt = now().steady;
    node.copies++;
    node.openCopies++;
    this.#nodes = [...this.#nodes.filter((other) => other !== node), node];
    return node;
  }

  /**
   * Returns the load balancer if it needs another copy, once all nodes have been asked. Otherwise learned addresses that fail at
   * once would get all further copies.
   */
  #stuckBalancer(endpoint, hedgeDelay) {
    const node = this.#nodes.find((each) => each.endpoint === endpoint);
    if (!node?.openCopies || node.openCopies >= BALANCER_COPIES_MAX || !this.#nodes.every((each) => each.askedAt)) {
      return undefined;
    }
    // A timer can fire slightly early by this clock.
    return now().steady - node.askedAt >= hedgeDelay * 0.9 ? node : undefined;
  }

  openCopies() {
    return this.#nodes.reduce((sum, node) => sum + node.openCopies, 0);
  }

  /** Returns whether this node has its second turn, and no node of the cluster has responded to its latest copy. */
  hasTriedAllInVain(node) {
    return node.copies > 1 && !this.#nodes.some((each) => each.isFromCluster);
  }

  /** Records a failed copy. Returns an error if the call must end. */
  fail(node, { error, status, mayHaveArrived, isFromCluster }, hasWaited) {
    Object.assign(node, { error, status, isFromCluster, openCopies: node.openCopies - 1 });
    if (hasWaited && (status || mayHaveArrived)) this.#refusedSince = undefined;
    // The caller may now be in the lock's queue, and giving up would lose its position.
    if (mayHaveArrived) this.#outageMax = Infinity;
    // A learned address that doesn't respond says nothing about the cluster.
    const errors = this.#nodes.filter((each) => !each.tokenBase || each.status).map((each) => each.error);
    if (!errors.every((each) => isDenial(each) || each?.code === UNAVAILABLE)) {
      this.#refusedSince = undefined;
      this.willGiveUp = false;
      return undefined;
    }
    this.#refusedSince ??= now().steady;
    // Denials end the call early only if they come from most nodes. Otherwise one endpoint of a wrong cluster would end a wait
    // while the right nodes restart. Only a new denial ends it, because the access token may have been replaced since the others.
    const limit = isDenial(error) && errors.filter(isDenial).length > errors.length / 2 ? REFUSAL_MAX_MS : this.#outageMax;
    this.willGiveUp = limit < Infinity;
    return now().steady - this.#refusedSince >= limit ? this.clearestError() : undefined;
  }

  /** Returns the error that helps the user most: an error response from a node, else a TLS error, else a network error. */
  clearestError() {
    const failed = this.#nodes.filter((node) => node.error && (!node.tokenBase || node.status));
    return (failed.find((node) => node.status) ?? failed.find((node) => isDenial(node.error)) ?? failed[0])?.error;
  }
}
