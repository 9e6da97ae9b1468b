/**
 * Delivers alerts to a webhook as JSON, or to a shell command. Task names, handler names and error messages are
 * untrusted input. They are escaped for chat services, and commands receive them only through environment variables.
 */

import { hostname } from 'node:os'
import { unescape as percentDecode } from 'node:querystring'
import { redact } from '../../lib/redact.ts'
import { withoutControls } from '../../lib/text.ts'
import type { Alert, AlertMessage } from '../../model/task/monitoring/alert.ts'
import { checkAllowed, shellHandler } from '../shell/shell.ts'

interface SentMessage extends AlertMessage {
  /** Host name of the machine that sends the alert. */
  readonly host: string
}

const WEBHOOK_TIMEOUT_MS = 10_000
const COMMAND_TIMEOUT_MS = 60_000
/**
 * Maximum length of the alert text. Error messages can be huge, and Linux limits an environment variable to 128 KiB.
 */
const ALERT_TEXT_LENGTH_MAX = 4000

/**
 * Sends an alert to its webhook, its shell command or both, and rejects if that fails. `commands` is the node's
 * allowlist of shell commands.
 */
export async function deliverAlert(
  { url, command }: Pick<Alert, 'url' | 'command'>,
  message: AlertMessage,
  commands: boolean | readonly string[],
): Promise<void> {
  const sent = {
    ...message,
    text: withoutControls(redact(message.text)).slice(0, ALERT_TEXT_LENGTH_MAX).toWellFormed(),
    host: hostname(),
  }
  if (url !== undefined) await postToWebhook(url, sent)
  if (command !== undefined) await runAlertCommand(command, sent, commands)
}

async function postToWebhook(url: string, message: SentMessage): Promise<void> {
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
      // Chat services such as Slack display `text` and ignore the other fields. Programs should read the unescaped
      // `plain`.
      body: JSON.stringify(
        { ...message, text: escapeForChat(message.text), plain: message.text },
        (_, value) => (typeof value === 'string' ? redact(value) : value),
      ),
      signal: AbortSignal.timeout(WEBHOOK_TIMEOUT_MS),
      // The operator approved this URL, but not the target of a redirect.
      redirect: 'error',
    })
    status = response.status
    await response.body?.cancel()
  } catch (error) {
    const { cause, message: why } = error as Error
    // Report only the origin, because a webhook's path is a secret.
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

/**
 * Escapes the three characters that Slack requires. Otherwise `<!channel>` would notify everyone, and `<...|...>` would
 * become a disguised link.
 */
function escapeForChat(text: string): string {
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;')
}

async function runAlertCommand(
  command: string,
  { alert, kind, subject, text, at, host, link = '', isOver }: SentMessage,
  allow: boolean | readonly string[],
): Promise<void> {
  const env = {
    CARILLON_ALERT: alert,
    CARILLON_ALERT_KIND: kind,
    CARILLON_ALERT_SUBJECT: subject,
    CARILLON_ALERT_TEXT: text,
    CARILLON_ALERT_AT: new Date(at).toISOString(),
    CARILLON_ALERT_HOST: host,
    CARILLON_ALERT_LINK: link,
    CARILLON_ALERT_OVER: isOver === true ? '1' : '',
  }
  checkAllowed({ command }, allow)
  await shellHandler({ allow: true })({
    payload: { command, env },
    signal: AbortSignal.timeout(COMMAND_TIMEOUT_MS),
  })
}
