import { setTimeout } from 'node:timers/promises'
import { Body, Controller, Injectable, type OnModuleInit, Post } from '@nestjs/common'
import type { Run } from 'carillon'
import { Carillon, Handler } from 'carillon/nest'

@Injectable()
export class Reminders implements OnModuleInit {
  constructor(private readonly node: Carillon) {}

  async onModuleInit() {
    await this.node.schedule({ id: 'daily', name: 'remind', payload: { to: 'team' }, cron: '0 9 * * *' })
  }

  @Handler('remind')
  async remind(run: Run<{ to: string }>) {
    const { to } = run.payload
    console.log(`reminding ${to}`)
    await setTimeout(1000) // simulates sending an email
    return `reminded ${to}`
  }
}

@Controller('reminders')
export class RemindersController {
  constructor(private readonly node: Carillon) {}

  @Post()
  async add(@Body('to') to: string) {
    const { id } = await this.node.schedule({ name: 'remind', payload: { to } })
    return { id }
  }
}
