import { CarillonError } from '../../errors.ts'

/** A rejection that every resend of the request gets again (engine/requests/rejected-requests.ts). */
export class StoredRejectionError extends CarillonError {}
