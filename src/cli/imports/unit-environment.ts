/**
 * Shell functions that read variables the way systemd does (systemd.exec(5) and systemd.service(5)).
 *
 * Environment files are parsed at each run, because they hold secrets that must not be copied into a task, and because they change. POSIX awk does the
 * parsing, so the command needs nothing from the node that runs it. The shell evaluates only validated names and values that awk has single-quoted.
 */

/**
 * An awk function that escapes a character for a single-quoted shell string. The awk programs are themselves
 * single-quoted, so they write a single quote as \047.
 */
const AWK_QUOTE_FUNCTION = String.raw`function q(c) { return c == "\047" ? "\047\\\047\047" : c }`

/** Prints an `export` for each assignment. A quote is special only at the start of a value or after another quoted part. */
const AWK_PARSE_ENV_FILE = String.raw`
  function emit() {
    if (key ~ /^[ \t]*[A-Za-z_][A-Za-z0-9_]*[ \t]*$/) { gsub(/[ \t]/, "", key); print "export " key "=\047" value "\047" }
    key = value = blanks = state = quote = ""
  }
  function read(c) {
    eol = c == "\n" || c == "\r";
    if (state == "") { if (c == "=" && key !~ /^[ \t]*([#;]|$)/) state = "start"; else key = eol ? "" : key c }
    else if (escaped) {
      escaped = 0;
      if (quote == "") { if (!eol) value = value q(c) }
      else if (c != "\n") value = value (index("\"\\$\140", c) ? "" : "\\") q(c)
    }
    else if (quote != "") { if (c == quote) quote = ""; else if (c == "\\" && quote == "\"") escaped = 1; else value = value q(c) }
    else if (eol) emit();
    else if (c == " " || c == "\t") { if (state == "bare") blanks = blanks c }
    else if (state == "start" && (c == "\"" || c == "\047")) quote = c;
    else { state = "bare"; escaped = c == "\\"; value = value blanks (escaped ? "" : q(c)); blanks = "" }
  }
  { if (NR > 1) read("\n"); for (i = 1; i <= length($0); i++) read(substr($0, i, 1)) }
  END { if (state != "") emit() }`

/** Prints the words of $TEXT. Quotes group words and are removed, and a backslash escapes the next character. */
const AWK_SPLIT_WORDS = String.raw`
  BEGIN {
    text = ENVIRON["TEXT"];
    for (i = 1; i <= length(text); i++) {
      c = substr(text, i, 1);
      if (quote == "" && index(" \t\r\n", c)) { if (inside) out = out "\047 "; inside = 0; continue }
      if (!inside) out = out "\047";
      inside = 1;
      if (c == "\\") out = out q(substr(text, ++i, 1));
      else if (c == quote) quote = "";
      else if (quote == "" && (c == "\"" || c == "\047")) quote = c;
      else out = out q(c)
    }
    print out (inside ? "\047" : "")
  }`

/** `command -p` finds awk even if the unit sets its own PATH. */
function awk(program: string): string {
  return `LC_ALL=C command -p awk '${AWK_QUOTE_FUNCTION}${program.replace(/\n\s*/g, ' ')}'`
}

const SHELL_FUNCTIONS = {
  load_env: `while [ $# -gt 0 ]; do eval "$(${awk(AWK_PARSE_ENV_FILE)} < "$1" || echo false)" || return; shift; done`,
  try_load_env: 'while [ $# -gt 0 ]; do [ ! -e "$1" ] || load_env "$1" || return; shift; done',
  split_words: `TEXT="$1" ${awk(AWK_SPLIT_WORDS)} || echo '&& false'`,
}

/** A command that exports the variables of the files that the shell word `files` matches. */
export function loadEnvironment(files: string, isOptional: boolean): string {
  return `${isOptional ? 'try_load_env' : 'load_env'} ${files}`
}

/** A command that appends the words of a variable to the positional parameters. `name` must be a valid variable name. */
export function appendWords(name: string): string {
  return `eval 'set -- "$@"' "$(split_words "$${name}")"`
}

/**
 * Wraps `command` in a script that defines the shell functions that it calls. The command comes first, so that it
 * remains visible when a task list truncates the script.
 */
export function addShellFunctions(command: string): string {
  const used = Object.entries(SHELL_FUNCTIONS).filter(([name]) => command.includes(`${name} `))
  if (used.length === 0) return command
  return `${[['unit', command], ...used].map(([name, body]) => `${name}() { ${body}; }; `).join('')}unit`
}
