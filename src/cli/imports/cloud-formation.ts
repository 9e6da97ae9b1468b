/**
 * Resolves the variables in a CloudFormation, SAM or Serverless Framework template, using only the file itself.
 * Parameters take their defaults. Values that are known only at deployment remain as `${expression}`.
 */

import { isObject } from '../../lib/json.ts'
import { exactNumber, stringifyExact } from './json.ts'
import { isUnresolved } from './terraform.ts'

/** Stops the expansion of variables that refer to each other. */
const DEPTH_MAX = 8

export function resolveTemplate(template: unknown): unknown {
  const at = (...path: readonly unknown[]): unknown =>
    path.reduce((value, name) => (isObject(value) ? value[String(name)] : undefined), template)
  const parameter = (name: string): string => {
    // The default of an SSM parameter is the key of the value, not the value.
    const isKey = String(at('Parameters', name, 'Type')).startsWith('AWS::SSM::Parameter::Value')
    return textOr(isKey ? undefined : at('Parameters', name, 'Default'), `\${${name}}`)
  }

  /** Resolves a Serverless variable such as `${self:custom.rate}` or `${opt:stage, 'dev'}`. */
  const variable = (expression: string, depth: number): unknown => {
    for (const choice of expression.split(/,(?=(?:[^'"]*['"][^'"]*['"])*[^'"]*$)/).map(each => each.trim())) {
      if (/^['"]/.test(choice)) return choice.slice(1, -1)
      if (/^(?:true|false)$/.test(choice)) return choice === 'true'
      if (/^\d+$/.test(choice)) return /^0./.test(choice) ? choice : exactNumber(choice)
      const path = choice === 'sls:stage' ? 'provider.stage' : /^self:(.+)/.exec(choice)?.[1]
      // Leave a value from another file or from AWS unresolved. Using the expression's fallback could give a different
      // value than the deployed one.
      if (/^(?:file\(|ssm|s3:|cf[:(.]|param:)/.test(choice)) return undefined
      const value = path === undefined ? undefined : at(...path.split('.'))
      if (value !== undefined) return resolveValue(value, depth + 1)
    }
    return undefined
  }

  const intrinsic = (name: string, given: unknown): unknown => {
    const [first, second, third] = [given].flat()
    if (name === 'Ref') return first === 'AWS::NoValue' ? null : parameter(String(first))
    if (name === 'Fn::GetAtt') return `\${${[given].flat().join('.')}}`
    if (name === 'Fn::Join' && Array.isArray(second))
      return second.some(isObject) ? undefined : second.filter(each => each !== null).join(String(first))
    if (name === 'Fn::Equals')
      return [first, second].some(each => isUnresolved(each) || typeof each === 'object')
        ? undefined
        : String(first) === String(second)
    if (name === 'Fn::Not') return typeof first === 'boolean' ? !first : undefined
    if (name === 'Fn::ToJsonString') return stringifyExact(given)
    if (name === 'Fn::FindInMap') return at('Mappings', first, second, third)
    if (name !== 'Fn::Sub') return undefined
    return String(first).replace(/\$\{([\w:.]+)\}/g, (_, key: string) =>
      textOr(isObject(second) ? second[key] : undefined, parameter(key)),
    )
  }

  const resolveValue = (value: unknown, depth: number): unknown => {
    if (typeof value === 'string') {
      if (depth > DEPTH_MAX) return value
      const whole = /^\$\{([^{}]+)\}$/.exec(value)?.[1]
      if (whole !== undefined) return variable(whole, depth) ?? value
      const text = value.replace(/\$\{([^{}]+)\}/g, (all, inner: string) =>
        textOr(variable(inner, depth), all),
      )
      return text === value ? text : resolveValue(text, depth + 1)
    }
    if (Array.isArray(value)) return value.map(each => resolveValue(each, depth))
    if (!isObject(value)) return value
    const entries = Object.entries(value).map(([name, each]) => [name, resolveValue(each, depth)] as const)
    const [name = '', given] = entries[0] ?? []
    if (entries.length !== 1 || !/^(?:Ref$|Fn::)/.test(name)) return Object.fromEntries(entries)
    const result = intrinsic(name, given)
    return result === undefined ? `\${${name}}` : result
  }
  return resolveValue(template, 0)
}

function textOr(value: unknown, placeholder: string): string {
  return value === undefined || typeof value === 'object' ? placeholder : String(value)
}
