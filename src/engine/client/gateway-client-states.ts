/** The states of a gateway client (gateway-client.ts) and of its session, and the allowed transitions. */

/**
 * - `open`: the gateway client passes calls on and accepts runs.
 * - `closing`: the gateway client accepts no runs, and waits for its attempts and calls.
 * - `handshake`: the gateway client waits for the gateway to acknowledge its last messages.
 * - `closed`: the gateway client waits for its host, and then answers the `close` call.
 */
export type GatewayClientState = 'open' | 'closing' | 'handshake' | 'closed' | 'stopped'

export const CLIENT_TRANSITIONS: Readonly<Record<GatewayClientState, readonly GatewayClientState[]>> = {
  open: ['closing', 'stopped'],
  closing: ['handshake', 'stopped'],
  // If the session ends during the handshake, the next gateway may need the last outcomes.
  handshake: ['closing', 'closed', 'stopped'],
  closed: ['stopped'],
  stopped: [],
}

/**
 * - `none`: the gateway client has no session.
 * - `active`: the session carries calls and runs.
 * - `switching`: another gateway is better. The gateway client asks for no runs, and waits for the runs in transit.
 * - `leaving`: the session ends after the current frame, and its end is expected.
 */
export type GatewayState = 'none' | 'active' | 'switching' | 'leaving'

export const GATEWAY_TRANSITIONS: Readonly<Record<GatewayState, readonly GatewayState[]>> = {
  none: ['active'],
  active: ['switching', 'leaving', 'none'],
  switching: ['active', 'leaving', 'none'],
  leaving: ['none'],
}
