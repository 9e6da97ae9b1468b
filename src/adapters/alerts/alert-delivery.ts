/**
 * Sends alerts: to a webhook as JSON, or to a command. What tasks and handlers are called, and what their errors say, is text of users:
 * a chat shows it and obeys none of it, and a command gets it in its environment, never in the line that the shell reads.
 */

import { hostname } from 'node:os'
import { unescape as percentDecode } from 'node:querystring'
import { redact } from '../../lib/redact.ts'
import type { Alert, AlertMessage } from '../../model/task/alert.ts'
import { shellHandler } from '../shell/shell.ts'

interface SentMessage extends AlertMessage {
  /** The machine that tells it. */
  readonly host: string
}

const LIMIT_MS = 10_000
const COMMAND_LIMIT_MS = 60_000
/** One text of the environment may have 128 KiB on Linux; an error can be longer than anybody reads. */
const TEXT_MAX = 4000

/** Rejects if it did not arrive. `commands`: those that this node may run. */
export async function deliverAlert(
  { url, command }: Pick<Alert, 'url' | 'command'>,
  message: AlertMessage,
  commands: boolean | readonly string[],
): Promise<void> {
  const sent = { ...message, text: redact(message.text).slice(0, TEXT_MAX).toWellFormed(), host: hostname() }
  if (url !== undefined) await post(url, sent)
  if (command !== undefined) await run(command, sent, commands)
}

async function post(url: string, message: SentMessage): Promise<void> {
  const { target, authorization } = splitCredentials(url)
  let status: number
  try {
    const response = await fetch(target, {
      method: 'POST',
      headers: {
        'content-type': 'application/json',
        'user-agent': 'carillon',
        ...(authorization && { authorization }),
      },
      // Slack, Mattermost and others show `text`, and leave the rest; programs read `plain`.
      body: JSON.stringify({ ...message, text: forChat(message.text), plain: message.text }, (_, value) =>
        typeof value === 'string' ? redact(value) : value,
      ),
      signal: AbortSignal.timeout(LIMIT_MS),
      // The address was given by an operator; where it leads on was not.
      redirect: 'error',
    })
    status = response.status
    await response.body?.cancel()
  } catch (error) {
    const { cause, message: why } = error as Error
    // The path of a webhook is its secret.
    throw new Error(`no response from ${target.origin}: ${cause instanceof Error ? cause.message : why}`)
  }
  if (status < 200 || status > 299) throw new Error(`${target.origin} answered with HTTP ${status}`)
}

/** fetch rejects a URL with `user:password@`, so the credentials become a Basic Authorization header. */
function splitCredentials(url: string): { readonly target: URL; readonly authorization?: string } {
  const target = new URL(url)
  if (target.username === '' && target.password === '') return { target }
  const credentials = percentDecode(`${target.username}:${target.password}`)
  target.username = ''
  target.password = ''
  return { target, authorization: `Basic ${Buffer.from(credentials).toString('base64')}` }
}

/** Slack would call everybody for `<!channel>`, and takes `<...|...>` for a link with another text. It asks for these three, and no others. */
function forChat(text: string): string {
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;')
}

async function run(
  command: string,
  { alert, kind, subject, text, at, host, link = '', isOver }: SentMessage,
  allow: boolean | readonly string[],
): Promise<void> {
  const env = {
    CARILLON_ALERT: alert,
    CARILLON_ALERT_KIND: kind,
    CARILLON_ALERT_SUBJECT: subject,
    CARILLON_ALERT_TEXT: text.replaceAll('\0', ''),
    CARILLON_ALERT_AT: new Date(at).toISOString(),
    CARILLON_ALERT_HOST: host,
    CARILLON_ALERT_LINK: link,
    CARILLON_ALERT_OVER: isOver === true ? '1' : '',
  }
  await shellHandler({ allow })({ payload: { command, env }, signal: AbortSignal.timeout(COMMAND_LIMIT_MS) })
}
