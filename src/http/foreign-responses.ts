/** Errors for responses that come from a proxy, from the application's middleware, or from an unrelated server instead of a node. */

import { CarillonError } from '../errors.ts'

/**
 * The error for an HTTP 413 from a proxy or body parser. The request did not reach the node, so its content can be sent
 * again in smaller requests.
 */
export class RequestTooLarge extends CarillonError {}

/**
 * Creates the error for a response that did not come from a Carillon node. The response body is never quoted, because
 * it may echo the request and its token.
 */
export function nonCarillonResponseError(url: string, status: number): CarillonError {
  if (status === 413)
    return new RequestTooLarge(
      'INVALID',
      `The request is too large for the body parser or proxy at ${url} (HTTP 413). Raise its limit to 8 MB, or mount node.dashboard() before the body parser.`,
    )
  const advice = adviceFor(status)
  return new CarillonError(
    'UNREACHABLE',
    advice === undefined
      ? `The server at ${url} is not a Carillon node (HTTP ${status}). Check the URL.`
      : `An application or proxy at ${url} answered HTTP ${status} instead of the node. ${advice}.`,
  )
}

function adviceFor(status: number): string | undefined {
  if (status < 400 || status === 404) return undefined
  if (status === 401 || status === 403)
    return 'Configure its login, CSRF check or firewall to allow the request'
  if (status === 405) return 'It must forward GET, POST, PATCH and DELETE requests to the node'
  if (status === 429) return 'Its rate limit was reached: try again later, or raise the limit'
  if (status === 408 || status === 504)
    return 'The proxy timed out: check that the node is running, and set the proxy timeout to more than a minute'
  if (status === 502 || status === 503) return 'Check that the node behind the proxy is running'
  return 'Check the address, and look for the cause in its log'
}
