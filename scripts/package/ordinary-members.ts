/**
 * Compiles private class members to ordinary properties with quoted names, such as `this['#size']`. V8 looks up a private
 * field through a variable, and checks the receiver's class before each call of a private method. Both are slow until a
 * function is optimized, and they make the optimization more expensive. docs/internals/packaging.md has the measured effect.
 */

import { relative } from 'node:path'
import type { Plugin } from 'rolldown'
import { type ESTree, parseSync, Visitor } from 'rolldown/utils'
import { root } from './layout.ts'

/** An ordinary field is enumerable. Only the core has such fields, because users never get instances of its classes. */
const CORE = /^src[\\/](engine|protocols|model|lib)[\\/]/

export function ordinaryMembers(): Plugin {
  return {
    name: 'ordinary-members',
    transform: {
      filter: { id: /\.ts$/, code: 'this.#' },
      handler(code, id) {
        const path = relative(root, id)
        return path.startsWith('src') ? withOrdinaryMembers(path, code, CORE.test(path)) : null
      },
    },
  }
}

/** Rewrites the private methods and accessors of a module, and optionally its private fields. */
export function withOrdinaryMembers(fileName: string, code: string, includesFields: boolean): string {
  /** The quoted name of each private member of the enclosing classes. It is undefined if the member stays private. */
  const scopes: Array<Map<string, string | undefined>> = []
  const edits: Array<{ readonly start: number; readonly end: number; readonly text: string }> = []

  function keyOf({ name }: ESTree.PrivateIdentifier): string | undefined {
    return scopes.findLast(scope => scope.has(name))?.get(name)
  }

  function enterClass({ id, superClass, body }: ESTree.Class): void {
    const scope = new Map<string, string | undefined>()
    scopes.push(scope)
    // A subclass may reuse a private name of its superclass, so its members also get the name of the class.
    const suffix = superClass ? ` of ${id?.name ?? `class ${body.start}`}` : ''
    for (const member of body.body) {
      if (!('key' in member) || member.key.type !== 'PrivateIdentifier') continue
      const { name, start, end } = member.key
      const text = includesFields || member.type === 'MethodDefinition' ? `'#${name}${suffix}'` : undefined
      scope.set(name, text)
      if (text !== undefined) edits.push({ start, end, text })
    }
  }

  new Visitor({
    ClassDeclaration: enterClass,
    ClassExpression: enterClass,
    'ClassBody:exit': () => void scopes.pop(),
    MemberExpression({ property, optional }) {
      const key = property.type === 'PrivateIdentifier' ? keyOf(property) : undefined
      // The dot of `?.` stays.
      const start = optional ? property.start : code.lastIndexOf('.', property.start)
      if (key !== undefined) edits.push({ start, end: property.end, text: `[${key}]` })
    },
    BinaryExpression({ left }: ESTree.BinaryExpression | ESTree.PrivateInExpression) {
      const text = left.type === 'PrivateIdentifier' ? keyOf(left) : undefined
      if (text !== undefined) edits.push({ start: left.start, end: left.end, text })
    },
  }).visit(parseSync(fileName, code).program)

  let result = ''
  let position = 0
  for (const { start, end, text } of edits.sort((a, b) => a.start - b.start)) {
    result += code.slice(position, start) + text
    position = end
  }
  return result + code.slice(position)
}
