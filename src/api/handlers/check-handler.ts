import { CarillonError } from '../../errors.ts'

/**
 * Rejects a function with a second parameter, such as the `done` callback of Agenda and Bull. Its run would complete as
 * soon as the function returns, before the work has finished. `field` names the handler in the error.
 */
export function checkHandlerParameters(handler: { readonly length: number }, field: string): void {
  if (handler.length < 2) return
  throw new CarillonError(
    'INVALID',
    `${field} has ${handler.length} parameters, but a handler receives only the run. Instead of calling a \`done\` callback, return a promise or throw. Give any other parameter a default value.`,
    { field },
  )
}
