/**
 * Decides whether the lines of a crontab have a user column: those of /etc/crontab and /etc/cron.d do, a user's own crontab
 * has none. Each line shows it by the two words after its time: `root test` begins with an account, `touch /srv/alive` with
 * a command. A comment above them is only a hint, as files are copied with their comments. If no line is clear the result is
 * a guess, and reported, since the wrong form runs another command, or none.
 */

import { afterBlanks, variableOf, words } from './lines.ts'

/** The crontab format. A `system` crontab has a user name before each command, and a `user` crontab does not. */
export type CrontabForm = 'user' | 'system'

interface FoundForm {
  readonly form: CrontabForm
  /** For a guess: the line it is based on (from 0), and the word that may be an account or a command. */
  readonly doubt?: { readonly at: number; readonly word: string }
}

/** Also with FreeBSD's group and login class, and for names from Samba and SSSD. */
export const USER = /^[\w.][\w.@\\+-]*\$?(?::[\w.-]+)?(?:\/[\w.-]+)?$/
/** A word that looks like a further time field, and is neither a command nor a name. */
const TIME_FIELD = /^[\d*?][\d*?,/~#L-]*$/
/** Days of the week, as Spring and Quartz have them in their sixth field. */
const WEEKDAYS =
  /^(?:(?:sun|mon|tue|wed|thu|fri|sat)[-,#](?:[a-z]{3}|\d)(?:[-,].*)?|SUN|MON|TUE|WED|THU|FRI|SAT)$/i

export function isTimeField(word: string): boolean {
  return TIME_FIELD.test(word) || (WEEKDAYS.test(word) && (word.length > 3 || word === word.toUpperCase()))
}

const LINES_LOOKED_AT_MAX = 1000
const LINE_LENGTH_MAX = 1000
const SYSTEM_HEADER = /(?:\*|dow|wday)[ \t]+(?:user(?:-?name)?|who)[ \t]+(?:command|cmd)\b/i

/**
 * In doubt the user form: `appuser /opt/job` then fails and is reported, while `php /opt/job` in the other form runs
 * something else.
 */
export function formOf(lines: readonly string[]): FoundForm {
  const found: Record<Sign, number> = { account: 0, command: 0, 'account?': 0, 'command?': 0 }
  let doubt: FoundForm['doubt']
  let hasHeader = false
  for (const [at, line] of lines.slice(0, LINES_LOOKED_AT_MAX).entries()) {
    const text = afterBlanks(line.slice(0, LINE_LENGTH_MAX))
    if (text.startsWith('#')) hasHeader ||= SYSTEM_HEADER.test(text)
    if (text === '' || text.startsWith('#') || variableOf(text) !== undefined) continue
    const { taken } = words(text, text.startsWith('@') ? 3 : 7)
    const [first, second] = taken.slice(text.startsWith('@') ? 1 : 5)
    if (first === undefined || isTimeField(first)) continue
    const sign = signOf(first, second)
    found[sign]++
    doubt ??= sign.endsWith('?') ? { at, word: first } : undefined
  }
  if (found.account + found.command > 0) return { form: found.account > found.command ? 'system' : 'user' }
  if (doubt === undefined) return { form: 'user' }
  const lead = found['account?'] - found['command?']
  return { form: lead > 0 || (lead === 0 && hasHeader) ? 'system' : 'user', doubt }
}

/** The kind of the first word after the time, by itself and by the word after it; `?`: only likely. */
type Sign = 'account' | 'command' | 'account?' | 'command?'

function signOf(first: string, second: string | undefined): Sign {
  const isAccount = NAME.test(first) && ACCOUNTS.has(first.replace(/:.*$/, ''))
  if (second === undefined) return isAccount ? 'account' : 'command'
  if (isAccount) return 'account'
  if (!NAME.test(first) || SCRIPT.test(first)) return 'command'
  // An option, a redirection or a list follows a command. Only BSD has flags before a command.
  if (/^(?:-(?![nqs]{1,3}$)|\d?[<>]|[|&;])/.test(second)) return 'command'
  const isBegun = BEGINS_COMMAND.test(second) || COMMANDS.has(second)
  if (COMMANDS.has(first)) return isBegun && ALSO_ACCOUNTS.has(first) ? 'account?' : 'command'
  return isBegun || (second.startsWith('/') && !DATA.test(second)) ? 'account?' : 'command?'
}

/** A name that useradd allows, with FreeBSD's group and class; no path. */
const NAME = /^[A-Za-z_][\w.-]*\$?(?::[\w.-]+(?:\/[\w.-]+)?)?$/
const SCRIPT = /\.(?:sh|bash|py|pl|php|rb|js|mjs|ts|exe|cmd|bat)$/i
/** A file that is an argument rather than a program. */
const DATA = /\/$|\.(?:conf|cfg|ini|json|ya?ml|toml|xml|txt|log|csv|sql|gz|zip|tar|html?|md|env)$/i
const BEGINS_COMMAND = /^(?:[[({!.]|\/(?:\S+\/)?s?bin\/|[A-Za-z_]\w*=)/

/** Accounts of many machines that are no commands. */
const ACCOUNTS = new Set(
  `root toor www-data www nobody daemon operator postgres apache httpd bin adm logcheck munin smmsp list news uucp ubuntu
  debian ec2-user centos admin vagrant pi _apt debian-spamd clamav amavis zabbix nagios icinga prometheus grafana jenkins
  tomcat elasticsearch mongodb rabbitmq redis memcache dovecot postfix bind named ntp sshd systemd-network messagebus
  gitlab-runner nextcloud`.split(/\s+/),
)
/** Commands whose programs have accounts of the same name. */
const ALSO_ACCOUNTS = new Set('git mail mysql nginx sync backup'.split(' '))
/** Usual first words of commands in crontabs, apart from paths. */
const COMMANDS = new Set(
  `if for while until case cd test true false echo printf eval exec command export source set time trap umask wait
  bash sh dash zsh ksh csh tcsh fish busybox env nice ionice renice nohup timeout flock lockfile setsid sudo su doas runuser
  chronic xargs parallel run-parts run-one systemd-run systemd-cat sleep date touch rm mv cp ln ls cat tac head tail tee sort
  uniq wc cut tr sed awk gawk grep egrep find locate updatedb mkdir rmdir chmod chown chgrp install mktemp stat du df dd ps
  top free uptime who last sync mount umount kill killall pkill pgrep logger wall mail mailx mutt sendmail msmtp swaks
  tar gzip gunzip bzip2 xz zstd zip unzip 7z 7za rsync rclone scp sftp ssh ftp lftp curl wget aria2c ping nc dig host nslookup
  php php5 php7 php8 python python2 python3 pip pip3 pipenv poetry uv perl ruby bundle rake rails node nodejs npm npx yarn pnpm
  bun deno tsx java ant mvn gradle go cargo make dotnet mono lua tclsh Rscript julia git svn hg composer artisan drush wp
  apt apt-get aptitude dpkg yum dnf rpm zypper pacman apk brew port snap flatpak pkg portsnap freebsd-update softwareupdate
  systemctl service initctl rc-service rcctl journalctl reboot shutdown halt poweroff hwclock ntpdate chronyc sntp
  certbot acme.sh dehydrated logrotate newsyslog fstrim zfs zpool btrfs lvm smartctl mdadm hdparm freshclam clamscan rkhunter
  chkrootkit aide sa-learn sa-update mysql mysqldump mysqladmin mysqlcheck mariadb mariadb-dump psql pg_dump pg_dumpall
  vacuumdb reindexdb sqlite3 mongodump mongo redis-cli influx docker docker-compose podman kubectl helm nginx
  apachectl aws gcloud gsutil az s3cmd s5cmd doctl terraform ansible ansible-playbook ansible-pull puppet chef-client salt-call
  restic borg borgmatic duplicity duply rdiff-backup rsnapshot tarsnap backup screen tmux notify-send osascript open say
  xdg-open ffmpeg convert magick youtube-dl yt-dlp fetchmail getmail mbsync offlineimap newsboat crontab at batch
  carillon`.split(/\s+/),
)
