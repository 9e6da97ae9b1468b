/**
 * Validates payloads with a Standard Schema validator such as Zod, Valibot or ArkType. Validation happens before each
 * run, and also in `schedule()` if the process has the handler. The handler receives the parsed value.
 */

import { CarillonError } from '../../errors.ts'
import type { HandlerRun } from './run.ts'

/** One validation error that a schema found in a payload. */
interface Issue {
  /** A human-readable description of the validation error. */
  readonly message: string
  /** The keys that lead to the invalid field in the payload. */
  readonly path?: ReadonlyArray<PropertyKey | { readonly key: PropertyKey }> | undefined
}

/** The result of validating a payload: the parsed value, or a list of validation errors. */
type Checked<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly Issue[] }

/**
 * A validator that implements [Standard Schema](https://standardschema.dev) version 1, such as a Zod, Valibot
 * or ArkType schema.
 */
export interface PayloadSchema<Input = unknown, Output = Input> {
  /** The Standard Schema properties, which the validation library provides. */
  readonly '~standard': {
    /** The version of the Standard Schema specification. */
    readonly version: 1
    /** The name of the validation library. */
    readonly vendor: string
    /** Validates a value, and returns either the parsed value or a list of issues. */
    readonly validate: (value: unknown) => Checked<Output> | Promise<Checked<Output>>
    /** The schema's input and output types, used only for type inference. */
    readonly types?:
      | {
          /** The type of value that the schema accepts. */
          readonly input: Input
          /** The type of value that the schema returns after validation. */
          readonly output: Output
        }
      | undefined
  }
}

type TypesOf<S extends PayloadSchema> = NonNullable<S['~standard']['types']>
/** The payload type that `schedule()` accepts for this schema. */
export type InputOf<S extends PayloadSchema> = TypesOf<S>['input']
/** The payload type that the handler receives after validation. */
export type OutputOf<S extends PayloadSchema> = TypesOf<S>['output']

export function isPayloadSchema(value: unknown): value is PayloadSchema {
  const isObject = (typeof value === 'object' && value !== null) || typeof value === 'function'
  return isObject && typeof (value as Partial<PayloadSchema>)['~standard']?.validate === 'function'
}

/** Returns the parsed payload, or throws INVALID. An asynchronous validator takes effect only when the task runs. */
export function checkPayload(
  schema: PayloadSchema,
  payload: unknown,
  name: string,
  field: string,
): { readonly value: unknown } | undefined {
  const checked = schema['~standard'].validate(payload)
  if (checked instanceof Promise) return void checked.catch(() => undefined)
  if (checked.issues !== undefined) throw validationError(checked.issues, name, field)
  return checked
}

/** Returns the run with its parsed payload. An invalid payload throws or rejects with a non-retryable INVALID error. */
export function withValidatedPayload(
  schema: PayloadSchema,
  run: HandlerRun,
): HandlerRun | Promise<HandlerRun> {
  const applyResult = (checked: Checked<unknown>): HandlerRun => {
    if (checked.issues !== undefined)
      throw Object.assign(validationError(checked.issues, run.name, 'payload'), { retryable: false })
    // Unit tests may call the handler with a plain object instead of a real run.
    // A real run may come from another copy of the package, so `instanceof` cannot identify it.
    if (typeof run.takePayload !== 'function')
      return { ...(run as object), payload: checked.value } as HandlerRun
    run.takePayload(checked.value)
    return run
  }
  const checked = schema['~standard'].validate(run.payload)
  return checked instanceof Promise ? checked.then(applyResult) : applyResult(checked)
}

const REPORTED_ISSUES_MAX = 5

function validationError(issues: readonly Issue[], name: string, field: string): CarillonError {
  const texts = issues.slice(0, REPORTED_ISSUES_MAX).map(({ message, path = [] }) => {
    const keys = path.map(each => String(typeof each === 'object' ? each.key : each))
    return [...(keys.length === 0 ? [] : [keys.join('.')]), message].join(': ')
  })
  const rest = issues.length > REPORTED_ISSUES_MAX ? `, and ${issues.length - REPORTED_ISSUES_MAX} more` : ''
  return new CarillonError(
    'INVALID',
    `${field} does not match the schema of handler "${name}": ${texts.join('; ')}${rest}`,
    { field },
  )
}
