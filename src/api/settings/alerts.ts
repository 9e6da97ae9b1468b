/** Implements `node.alerts`. Alert definitions are stored in a mesh-wide setting. */

import {
  type AlertOptions,
  type AlertView,
  alertView,
  checkAlertName,
  parseAlertOptions,
} from '../../engine/alerts/options.ts'
import { CarillonError } from '../../errors.ts'
import type { Alert, AlertMessage } from '../../model/task/monitoring/alert.ts'
import type { Alerts, CallOptions } from '../types.ts'
import type { SharedSettings } from './settings.ts'

type Deliver = (alert: Alert, message: AlertMessage) => Promise<void>

export class AlertCalls implements Alerts {
  readonly #settings: SharedSettings
  readonly #deliver: Deliver | undefined

  /** Clients omit `deliver`, because only nodes can send alerts. */
  constructor(settings: SharedSettings, deliver?: Deliver) {
    this.#settings = settings
    this.#deliver = deliver
  }

  async list(options?: CallOptions): Promise<readonly AlertView[]> {
    const entries = await this.#settings.read('alerts', options)
    return [...entries]
      .map(([name, { value }]) => alertView(name, value as Alert))
      .sort((a, b) => (a.name < b.name ? -1 : 1))
  }

  async set(name: string, alert: AlertOptions, options?: CallOptions): Promise<AlertView> {
    const checked = checkAlertName(name)
    const exact = parseAlertOptions(alert)
    // The JSON round trip removes undefined properties.
    const value = JSON.parse(JSON.stringify(exact)) as Alert
    await this.#settings.update('alerts', checked, () => value, options)
    return alertView(checked, value)
  }

  async remove(name: string, options?: CallOptions): Promise<boolean> {
    let existed = false
    await this.#settings.update(
      'alerts',
      checkAlertName(name),
      known => {
        existed = known !== undefined
        return null
      },
      options,
    )
    return existed
  }

  async test(name: string, options?: CallOptions): Promise<void> {
    const entry = (await this.#settings.read('alerts', options)).get(checkAlertName(name))
    if (entry === undefined) throw new CarillonError('NOT_FOUND', `Alert "${name}" does not exist.`)
    if (this.#deliver === undefined)
      throw new CarillonError(
        'UNSUPPORTED',
        'A client cannot send alerts. Test the alert on a node, or through the HTTP API.',
      )
    const text = `This is a test of the alert "${name}".`
    const message = {
      alert: name,
      kind: 'test',
      subject: '',
      text,
      at: Date.now(),
    } as const
    try {
      await this.#deliver(entry.value as Alert, message)
    } catch (error) {
      throw new CarillonError(
        'ALERT_FAILED',
        `Alert "${name}" could not be delivered: ${(error as Error).message}`,
        {
          cause: error,
        },
      )
    }
  }
}
