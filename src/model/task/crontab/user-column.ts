/**
 * Detects whether a crontab has a user column. System crontabs (/etc/crontab and /etc/cron.d) have one, and a user's
 * own crontab does not.
 *
 * Each line is classified by the two words after its time fields. For example, `root test` starts with an account, and
 * `touch /srv/alive` starts with a command. A header comment only breaks ties, because comments get copied between
 * files. If every line is ambiguous, the result is reported as a guess, because the wrong format would run the wrong
 * command or none at all.
 */

import { parseVariable, splitWords, trimLeadingBlanks } from './lines.ts'

/** The crontab format. A `system` crontab has a user name before each command, and a `user` crontab does not. */
export type CrontabForm = 'user' | 'system'

interface DetectedForm {
  readonly form: CrontabForm
  /** Set if the format is a guess. Holds the index of the first ambiguous line, and the ambiguous word. */
  readonly doubt?: { readonly at: number; readonly word: string }
}

/** Matches a user column, including Samba and SSSD names and FreeBSD's `user:group/class`. */
export const USER_PATTERN = /^[\w.][\w.@\\+-]*\$?(?::[\w.-]+)?(?:\/[\w.-]+)?$/
/** Matches a word that looks like an extra time field and cannot be a command or user name. */
const TIME_FIELD = /^[\d*?][\d*?,/~#L-]*$/
/** Matches weekday names as they appear in the sixth field of Spring and Quartz patterns. */
const WEEKDAYS =
  /^(?:(?:sun|mon|tue|wed|thu|fri|sat)[-,#](?:[a-z]{3}|\d)(?:[-,].*)?|SUN|MON|TUE|WED|THU|FRI|SAT)$/i

export function isTimeField(word: string): boolean {
  return TIME_FIELD.test(word) || (WEEKDAYS.test(word) && (word.length > 3 || word === word.toUpperCase()))
}

const SAMPLE_LINES_MAX = 1000
const LINE_LENGTH_MAX = 1000
const SYSTEM_HEADER = /(?:\*|dow|wday)[ \t]+(?:user(?:-?name)?|who)[ \t]+(?:command|cmd)\b/i

/**
 * Detects the crontab format. A tie favors the user format, which is the safer mistake. Misread as a command, `appuser
 * /opt/job` fails visibly. If `php` were misread as a user, `php /opt/job` would run a different program.
 */
export function detectForm(lines: readonly string[]): DetectedForm {
  const votes: Record<WordKind, number> = { account: 0, command: 0, 'account?': 0, 'command?': 0 }
  let doubt: DetectedForm['doubt']
  let hasHeader = false
  for (const [at, line] of lines.slice(0, SAMPLE_LINES_MAX).entries()) {
    const text = trimLeadingBlanks(line.slice(0, LINE_LENGTH_MAX))
    if (text.startsWith('#')) hasHeader ||= SYSTEM_HEADER.test(text)
    if (text === '' || text.startsWith('#') || parseVariable(text) !== undefined) continue
    const { taken } = splitWords(text, text.startsWith('@') ? 3 : 7)
    const [first, second] = taken.slice(text.startsWith('@') ? 1 : 5)
    if (first === undefined || isTimeField(first)) continue
    const wordKind = classifyWord(first, second)
    votes[wordKind]++
    doubt ??= wordKind.endsWith('?') ? { at, word: first } : undefined
  }
  if (votes.account + votes.command > 0) return { form: votes.account > votes.command ? 'system' : 'user' }
  if (doubt === undefined) return { form: 'user' }
  const lead = votes['account?'] - votes['command?']
  return { form: lead > 0 || (lead === 0 && hasHeader) ? 'system' : 'user', doubt }
}

/** The classification of the first word after the time fields. A trailing `?` means that it is uncertain. */
type WordKind = 'account' | 'command' | 'account?' | 'command?'

function classifyWord(first: string, second: string | undefined): WordKind {
  const isAccount = ACCOUNT_NAME.test(first) && COMMON_ACCOUNT_NAMES.has(first.replace(/:.*$/, ''))
  if (second === undefined) return isAccount ? 'account' : 'command'
  if (isAccount) return 'account'
  if (!ACCOUNT_NAME.test(first) || SCRIPT_EXTENSION_PATTERN.test(first)) return 'command'
  // An option, redirection or shell operator must follow a command. Only BSD's -n, -q and -s can precede one.
  if (/^(?:-(?![nqs]{1,3}$)|\d?[<>]|[|&;])/.test(second)) return 'command'
  const secondIsCommand = COMMAND_START_PATTERN.test(second) || COMMON_COMMAND_NAMES.has(second)
  if (COMMON_COMMAND_NAMES.has(first))
    return secondIsCommand && COMMAND_OR_ACCOUNT_NAMES.has(first) ? 'account?' : 'command'
  return secondIsCommand || (second.startsWith('/') && !DATA_PATH_PATTERN.test(second))
    ? 'account?'
    : 'command?'
}

/** Matches a name that useradd accepts, optionally with FreeBSD's group and class. Paths do not match. */
const ACCOUNT_NAME = /^[A-Za-z_][\w.-]*\$?(?::[\w.-]+(?:\/[\w.-]+)?)?$/
const SCRIPT_EXTENSION_PATTERN = /\.(?:sh|bash|py|pl|php|rb|js|mjs|ts|exe|cmd|bat)$/i
/** Matches the path of a directory or data file, which is probably an argument and not a program. */
const DATA_PATH_PATTERN =
  /\/$|\.(?:conf|cfg|ini|json|ya?ml|toml|xml|txt|log|csv|sql|gz|zip|tar|html?|md|env)$/i
const COMMAND_START_PATTERN = /^(?:[[({!.]|\/(?:\S+\/)?s?bin\/|[A-Za-z_]\w*=)/

/** Common account names that are not also command names. */
const COMMON_ACCOUNT_NAMES = new Set(
  `root toor www-data www nobody daemon operator postgres apache httpd bin adm logcheck munin smmsp list news uucp ubuntu
  debian ec2-user centos admin vagrant pi _apt debian-spamd clamav amavis zabbix nagios icinga prometheus grafana jenkins
  tomcat elasticsearch mongodb rabbitmq redis memcache dovecot postfix bind named ntp sshd systemd-network messagebus
  gitlab-runner nextcloud`.split(/\s+/),
)
/** Command names that are also common account names. */
const COMMAND_OR_ACCOUNT_NAMES = new Set('git mail mysql nginx sync backup'.split(' '))
/** Programs and shell keywords that commonly start a crontab command. */
const COMMON_COMMAND_NAMES = new Set(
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
