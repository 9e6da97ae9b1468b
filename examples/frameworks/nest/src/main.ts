import { Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { Carillon, CarillonModule } from 'carillon/nest'
import { JobsController } from './jobs.js'
import { Reminders, RemindersController } from './reminders.js'

@Module({
  imports: [CarillonModule.forRoot({ dataDir: './data' })],
  controllers: [RemindersController, JobsController],
  providers: [Reminders],
})
class AppModule {}

const app = await NestFactory.create(AppModule)
app.get(Carillon).closed.catch(() => process.exit(1))
app.enableShutdownHooks()
await app.listen(Number(process.env.PORT ?? 3000), '127.0.0.1')
