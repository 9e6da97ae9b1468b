/** The result of one `carillon doctor` check. */

export interface Finding {
  readonly check: 'environment' | 'data' | 'disk' | 'ports' | 'clock' | 'work' | 'peers'
  /** `unknown` means that the check could not run, which does not count as a failure. */
  readonly state: 'ok' | 'warning' | 'failure' | 'unknown'
  readonly text: string
  /** The suggested remedy. */
  readonly advice?: string
}

export function ok(check: Finding['check'], text: string): Finding {
  return { check, state: 'ok', text }
}

export function warning(check: Finding['check'], text: string, advice: string): Finding {
  return { check, state: 'warning', text, advice }
}

export function failure(check: Finding['check'], text: string, advice: string): Finding {
  return { check, state: 'failure', text, advice }
}

export function unknown(check: Finding['check'], text: string, advice?: string): Finding {
  return { check, state: 'unknown', text, ...(advice === undefined ? {} : { advice }) }
}
