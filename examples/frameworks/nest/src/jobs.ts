import {
  All,
  type CanActivate,
  Controller,
  type ExecutionContext,
  Req,
  Res,
  UnauthorizedException,
  UseGuards,
} from '@nestjs/common'
import type { DashboardHandler, DashboardUser } from 'carillon'
import { Carillon } from 'carillon/nest'
import { CHALLENGE, userOf } from 'example-login'

class LoginGuard implements CanActivate {
  canActivate(context: ExecutionContext) {
    const request = context.switchToHttp().getRequest()
    request.user = userOf(request.headers.authorization)
    if (request.user) return true
    context.switchToHttp().getResponse().set(CHALLENGE)
    throw new UnauthorizedException()
  }
}

@Controller('jobs')
@UseGuards(LoginGuard)
export class JobsController {
  private readonly dashboard: DashboardHandler<{ user: DashboardUser }>

  constructor(node: Carillon) {
    this.dashboard = node.dashboard({ path: '/jobs', authorize: request => request.user })
  }

  @All(['', '*path'])
  serve(@Req() request: { user: DashboardUser }, @Res() response: object) {
    return this.dashboard(request, response)
  }
}
