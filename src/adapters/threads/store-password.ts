/** Lets the thread that holds the database connections call the `storePassword` function in the application thread. */

import { MessageChannel, type MessagePort, parentPort } from 'node:worker_threads'
import { CarillonError } from '../../errors.ts'
import { redact } from '../../lib/redact.ts'

export type StorePassword = () => string | Promise<string>

export interface PasswordRequest {
  readonly passwordPort: MessagePort
}

type PasswordResponse = { readonly password: string } | { readonly failure: string }

/** Runs in the worker thread. Rejects with STORE_UNREACHABLE if the function fails. */
export function requestPassword(): Promise<string> {
  const { port1, port2 } = new MessageChannel()
  return new Promise((resolve, reject) => {
    port1.once('message', (response: PasswordResponse) => {
      port1.close()
      if ('password' in response) resolve(response.password)
      else reject(new CarillonError('STORE_UNREACHABLE', response.failure))
    })
    parentPort?.postMessage({ passwordPort: port2 } satisfies PasswordRequest, [port2])
  })
}

/** Returns the application thread's handler for requests. It logs the first failure after each success. */
export function passwordResponder(
  storePassword: StorePassword,
  log: ((line: string) => void) | undefined,
): (request: PasswordRequest) => Promise<void> {
  let hasSucceeded = false
  return async ({ passwordPort }) => {
    const response = await call(storePassword)
    passwordPort.postMessage(response)
    if (hasSucceeded && 'failure' in response)
      log?.(`New database connections use the previous password. ${response.failure}`)
    hasSucceeded = 'password' in response
  }
}

async function call(storePassword: StorePassword): Promise<PasswordResponse> {
  try {
    const password: unknown = await storePassword()
    if (typeof password === 'string' && password !== '') return { password }
    return { failure: 'The storePassword function must return a string that is not empty.' }
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error)
    return { failure: `The storePassword function failed: ${redact(why)}` }
  }
}
