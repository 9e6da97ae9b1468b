import { Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { Carillon, CarillonModule } from 'carillon/nest'
import { JobsController } from './jobs.js'
import { Reminders, RemindersController } from './reminders.js'

// With a database, `defer` lets this process start and answer requests while no scheduler responds.
const store = process.env.DATABASE_URL
const storage = store ? { store, listen: 'database', defer: true } : { dataDir: './data' }

@Module({
  imports: [CarillonModule.forRoot(storage)],
  controllers: [RemindersController, JobsController],
  providers: [Reminders],
})
class AppModule {}

const app = await NestFactory.create(AppModule)
app.get(Carillon).closed.catch(() => process.exit(1))
app.enableShutdownHooks()
await app.listen(Number(process.env.PORT ?? 3000), '127.0.0.1')
