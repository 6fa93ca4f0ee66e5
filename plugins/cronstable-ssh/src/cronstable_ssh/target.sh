# The part of cronstable's SSH runner that runs on a target. It needs a POSIX shell and Linux's /proc.
#
# Usage: ACTION FOLDER [ARGUMENT...], which calls do_ACTION. The daemon reads the lines on standard output.
# A run's folder has these files:
#
#   stdout, stderr               the output
#   note                         the hosts that were passed over
#   result                       "EXIT-CODE CENTISECONDS OUTPUT": no time ("-") after a cancel; OUTPUT is whole or cut
#
# Until the run ends, it also has these:
#
#   script                       this script
#   supervisor, command          "PID START-TIME BOOT-ID" of the leaders of the run's two sessions
#   cancelled                    "yes" after a cancel
#   stdout.pipe, stderr.pipe     the pipes to which the command writes
#   stdout.state, stderr.state   "whole" or "cut", once the stream is no longer stored

# Sets $value to the line in the file $1. Fails if it is blank.
get() {
  read -r value <"$folder/$1" && [ "$value" ]
}

# Overwrites the blank line in the file $1. That needs no new block, so it works on a full disk.
put() {
  echo "$2" 1<>"$folder/$1"
}

# Sets $now to the centiseconds since the boot.
read_clock() {
  read -r now _ </proc/uptime
  now=$((${now%.*} * 100 + 1${now#*.} - 100))
}

pause() {
  sleep "$1" || sleep 1
}

# Sets $identity to a text that only the living process $1 has. Its number alone can be reused.
identify() {
  read -r fields <"/proc/$1/stat" && read -r boot </proc/sys/kernel/random/boot_id || return
  set -- "$1" ${fields##*) }
  identity="$1 ${21} $boot"
  [ "$2" != Z ]
}

is_alive() {
  get "$1" && identify "${value%% *}" && [ "$identity" = "$value" ]
}

is_active() {
  is_alive supervisor || is_alive command
}

# Prints the process groups of the session $1.
list_groups() {
  cat /proc/[0-9]*/stat | LC_ALL=C sed -n "s/.*) [^ZX] [0-9]* \([0-9]*\) $1 [^)]*\$/\1/p" | sort -u
}

# -- the supervisor ----------------------------------------------------------------------------------------------------

# Runs the shell code on standard input, and stores the streams that $1 names.
# The command writes to pipes, because opening /dev/stdout would empty a file.
do_supervise() {
  identify $$ && put supervisor "$identity" || exit
  exec >/dev/null 2>&1
  store stdout "$1" <"$folder/stdout.pipe" &
  store stderr "$1" <"$folder/stderr.pipe" &
  read_clock
  began=$now
  # A command in the background would ignore SIGINT and SIGQUIT.
  (exec setsid /bin/sh "$folder/script" execute "$folder" >"$folder/stdout.pipe" 2>"$folder/stderr.pipe")
  code=$?
  read_clock
  took=$((now - began))
  if get cancelled; then
    took=-
    while get command && [ "$(list_groups "${value%% *}")" ]; do pause 0.2; done
  fi
  wait_for_output
  # A file system that copies on write needs free space even for this.
  until put result "$code $took $output" || [ ! -d "$folder" ]; do sleep 1; done
  cd "$folder" && rm -f script supervisor command cancelled ./*.state ./*.pipe
  # Stop storing what the command's background children print.
  kill -s TERM 0
}

do_execute() {
  identify $$ && put command "$identity" && exec /bin/sh
}

# Copies standard input to the file $1, if $2 names it. Drops what it cannot store, so that the command goes on.
store() {
  trap : TERM
  state=whole
  case $2 in *"$1"*) cat >>"$folder/$1" || state=cut ;; esac
  trap '' TERM
  get result || put "$1.state" $state
  exec cat
}

# Sets $output to whole or cut. A background child can keep a stream open, so this waits only for two seconds.
wait_for_output() {
  for delay in 0.01 0.04 0.15 0.3 0.5 0.5 0.5; do
    get stdout.state && get stderr.state && break
    pause $delay
  done
  output=whole
  for stream in stdout stderr; do
    get $stream.state && [ "$value" = cut ] && output=cut
  done
}

# -- the daemon's requests ---------------------------------------------------------------------------------------------

# Starts the shell code $1, and follows it. The daemon sets $script, and the login sets $cronstable_login.
# Arguments: CODE STREAMS NOTE SECONDS-SINCE-LOGIN CLEAN-UP HEARTBEAT
do_start() {
  [ "$5" = no ] || clean_up </dev/null >/dev/null &
  identify $$ || refuse "it has no /proc of Linux"
  for program in cat find head mkdir mkfifo rm sed setsid sleep sort stat tail; do
    command -v $program >/dev/null || refuse "it lacks the program $program"
  done
  error=$(umask 077 && mkdir -p "${folder%/*}" 2>&1 && mkdir "$folder" 2>&1) || {
    [ -d "$folder" ] && echo exists && exit
    refuse "$error"
  }
  (create_files "$3") || undo "it cannot write to ${folder%/*}; its disk may be full"
  read_clock
  [ $((now / 100 - ${cronstable_login%.*})) -le "$4" ] || undo "the start reached it too late"
  unset cronstable_login
  # The second setsid leads a process group, so it forks. The substitution ends when the supervisor closes its output.
  error=$(printf %s "$1" | setsid setsid /bin/sh "$folder/script" supervise "$folder" "$2" 2>&1)
  # The supervisor removes its file only after the run.
  get supervisor || [ ! -e "$folder/supervisor" ] || undo "its supervisor did not start: $error"
  echo started
  do_follow "$6"
}

create_files() {
  umask 077
  cd "$folder" && printf %s "$script" >script && printf %s "$1" >note && : >stdout && : >stderr || return
  for file in result supervisor command cancelled stdout.state stderr.state; do
    echo >$file || return
  done
  mkfifo stdout.pipe stderr.pipe
}

refuse() {
  printf 'refused %s\n' "$1"
  exit
}

undo() {
  rm -rf "$folder"
  refuse "$1"
}

# Removes the runs that ended more than two days ago. The end of a run is the last change of its folder.
clean_up() {
  find "${folder%/*}/" -mindepth 1 -maxdepth 1 -type d -mmin +2880 | while read -r folder; do
    is_active || rm -rf "$folder"
  done
}

# Sends the output from its beginning, and then the result. Sends a heartbeat every $1 seconds.
do_follow() {
  [ -d "$folder" ] || { echo unknown && exit; }
  heartbeat=$(($1 * 100)) due=0 polls=0 sent_out=0 sent_err=0
  while :; do
    # In this order, a run that ends meanwhile neither looks lost nor loses its last output.
    is_active && last= || last=lost
    get result && last="ended $value"
    set -- $(stat -c %s "$folder/stdout" "$folder/stderr")
    if [ $# = 2 ]; then
      send stdout $sent_out "$1" && send stderr $sent_err "$2" || exit
      sent_out=$1 sent_err=$2
    elif [ "$last" ]; then
      echo shortened
    fi
    [ "$last" ] && echo "$last" && exit
    read_clock
    if [ $now -ge $due ]; then
      echo alive || exit
      due=$((now + heartbeat))
    fi
    polls=$((polls + 1))
    case $polls in [1-4]) pause 0.05 ;; ? | 1?) pause 0.25 ;; *) sleep 1 ;; esac
  done
}

# Sends the bytes $2 to $3 of the file $1. Zeros keep the announced length if the file is emptied meanwhile.
send() {
  if [ "$3" -lt "$2" ]; then
    echo shortened
  elif [ "$3" -gt "$2" ]; then
    echo "$1 $(($3 - $2))" && tail -c "+$(($2 + 1))" "$folder/$1" | cat - /dev/zero | head -c $(($3 - $2))
  fi
}

do_find() {
  if [ -d "$folder" ]; then printf 'found %s\n' "$(cat "$folder/note")"; else echo unknown; fi
}

# Ends the command's session, by force after $1 centiseconds. That needs no connection.
do_cancel() {
  while is_active && ! get command; do pause 0.05; done
  if is_active && ! get result && get command; then
    session=${value%% *}
    trap '' HUP
    get cancelled || { put cancelled yes; signal TERM; }
    kill_after "$1" </dev/null >/dev/null &
  fi
  echo accepted
}

kill_after() {
  read_clock
  due=$((now + $1))
  while is_active; do
    read_clock
    if [ $now -lt $due ]; then pause 0.2; else signal KILL; sleep 1; fi
  done
}

# The command's shell gets the signal first, so that it starts no further step.
signal() {
  kill "-$1" "-$session"
  for group in $(list_groups "$session"); do
    [ "$group" = "$session" ] || kill "-$1" "-$group"
  done
}

action=$1 folder=$2
shift 2
"do_$action" "$@"
