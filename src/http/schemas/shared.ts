/** JSON Schemas that several routes share. A schema that only one route uses is declared with that route. */

import { type NewAccessKey, ROLES } from '../../api/contracts/access.ts'
import { type Schema, type Static, Type } from '../../lib/json-schema.ts'
import { EVENT_TYPES } from '../../model/wire/events.ts'

export const PAGE_SIZE_MAX = 1000

export const orNull = <T>(schema: Schema<T>): Schema<T | null> => Type.Union([schema, Type.Null()])
export const text = (maxLength: number, description: string) =>
  Type.Optional(Type.String({ minLength: 1, maxLength, description }))
export const limit = (text: string, max = PAGE_SIZE_MAX) =>
  Type.Optional(
    Type.Integer({ minimum: 1, maximum: max, description: `a whole number from 1 to ${max}: ${text}` }),
  )

/** The pagination cursor in list responses. */
export const CURSOR = orNull(Type.String('the cursor of the next page, or null on the last page'))

/** Common query parameters. */
export const HANDLER_FILTER_PARAM = text(200, 'the name of a handler')
export const TAG_FILTER_PARAM = text(100, 'a tag of 1 to 100 characters')
export const cursorParam = (maxLength: number) => text(maxLength, 'the cursor from the previous page')

const code = Type.String('a stable error code, listed in the error reference')
const message = Type.String('a human-readable message, which may change between versions')
const field = Type.Optional(Type.String('the path of the invalid argument'))

export const ERROR = Type.Object({ error: Type.Object({ code, message, field }) })
export type ErrorBody = Static<typeof ERROR>

/** An error in the RFC 9457 problem details format. */
export const PROBLEM_DETAILS_SCHEMA = Type.Object({
  title: Type.String('the HTTP status text'),
  status: Type.Integer(),
  detail: message,
  code,
  field,
})
export type ProblemBody = Static<typeof PROBLEM_DETAILS_SCHEMA>

/** The IDs that a bulk request rejected, with their errors. */
export const REJECTED_IDS = Type.Array(
  Type.Object({ id: Type.String(), code: Type.String(), message: Type.String() }),
)
export type RejectedIds = Static<typeof REJECTED_IDS>

/** The common fields of an event. `MeshEvent` describes the additional fields of each type. */
export const EVENT = Type.Object(
  {
    type: Type.Enum([...EVENT_TYPES, 'gap']),
    at: Type.Number('time of the event, epoch ms'),
    node: Type.String('the node that reported the event'),
    task: Type.Optional(Type.String()),
    run: Type.Optional(Type.String()),
    name: Type.Optional(Type.String('the handler name')),
  },
  { additionalProperties: true },
)

const role = Type.Enum(ROLES, `one of ${ROLES.join(', ')} (each role includes the roles before it)`)

export const NEW_ACCESS_KEY_SCHEMA = Type.Closed(
  {
    name: Type.String({
      minLength: 1,
      maxLength: 100,
      description: 'a name of 1 to 100 characters, for logs',
    }),
    role,
    ttl: Type.Optional(
      Type.Union([Type.String(), Type.Number()], 'a lifetime such as 90d (default: no expiry)'),
    ),
  },
  'an object { name, role, ttl }',
) satisfies Schema<NewAccessKey>
