import { CarillonError } from '../../errors.ts'

/** The owner cannot change this task now, although it serves other tasks of the same range. */
export class TaskUnavailableError extends CarillonError {
  constructor(message: string) {
    super('NOT_OWNER', message)
  }
}
