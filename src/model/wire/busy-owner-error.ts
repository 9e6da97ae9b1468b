import { CarillonError } from '../../errors.ts'

/** The rejection of an owner that works, but needs more time. */
export class BusyOwnerError extends CarillonError {
  /** With 'call', the owner accepts the range's other calls, except for those that must stay in order with this call. */
  readonly scope: 'range' | 'call'

  constructor(message: string, scope: BusyOwnerError['scope'] = 'range') {
    super('NOT_OWNER', message)
    this.scope = scope
  }
}

export function delaysOnlyCall(rejection: unknown): rejection is BusyOwnerError {
  return rejection instanceof BusyOwnerError && rejection.scope === 'call'
}
