import { CarillonError } from '../../errors.ts'

/** The rejection of an owner that works, but needs more time. Version 0.5.0 receives it as a plain NOT_OWNER error. */
export class BusyOwnerError extends CarillonError {
  constructor(message: string) {
    super('NOT_OWNER', message)
  }
}
