/** The states of a relay (relay.ts) and of its session, and the allowed transitions. */

/**
 * - `open`: the relay passes calls on and accepts runs.
 * - `closing`: the relay accepts no runs, and waits for its attempts and calls.
 * - `handshake`: the relay waits for the gateway to acknowledge its last messages.
 * - `closed`: the relay waits for its host, and then answers the `close` call.
 */
export type RelayState = 'open' | 'closing' | 'handshake' | 'closed' | 'stopped'

export const RELAY_TRANSITIONS: Readonly<Record<RelayState, readonly RelayState[]>> = {
  open: ['closing', 'stopped'],
  closing: ['handshake', 'stopped'],
  // If the session ends during the handshake, the next gateway may need the last outcomes.
  handshake: ['closing', 'closed', 'stopped'],
  closed: ['stopped'],
  stopped: [],
}

/**
 * - `none`: the relay has no session.
 * - `active`: the session carries calls and runs.
 * - `switching`: another gateway is better. The relay asks for no runs, and waits for the runs in transit.
 * - `leaving`: the session ends after the current frame, and its end is expected.
 */
export type GatewayState = 'none' | 'active' | 'switching' | 'leaving'

export const GATEWAY_TRANSITIONS: Readonly<Record<GatewayState, readonly GatewayState[]>> = {
  none: ['active'],
  active: ['switching', 'leaving', 'none'],
  switching: ['active', 'leaving', 'none'],
  leaving: ['none'],
}
