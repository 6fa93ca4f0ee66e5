# The part of cronstable's SSH runner that runs on a target. It needs a POSIX shell and Linux's /proc.
#
# Usage: ACTION FOLDER [ARGUMENT...], which calls do_ACTION. The daemon reads the lines on standard output.
# A run's folder has these files:
#
#   stdout, stderr               the first part of each stream
#   stdout.N, stderr.N           its last three parts; N is the offset in the stream
#   mark                         the run's id, which its processes inherit
#   note                         the hosts that were passed over
#   result                       "EXIT-CODE CENTISECONDS FIRST-PARTS CANCELLED STDOUT-STATE STDERR-STATE TOTAL"
#
# A cancelled run has "-" for its time. TOTAL is the time until its last process was gone.
# FIRST-PARTS is "whole" if they have all output, and otherwise "cut".
# Until the run ends, the folder also has these:
#
#   script                       this script
#   supervisor, command          "PID START-TIME BOOT-ID" of the leaders of the run's two sessions
#   cancelled                    "yes" after a cancel, or "timeout"
#   killer, kill_at              the process that ends the run, and the time of SIGKILL in centiseconds since the boot
#   stdout.pipe, stderr.pipe     the pipes to which the command writes
#   stdout.state, stderr.state   once the stream has ended: "none", "some", or "cut" if it could not be stored
#
# A folder of release 2.6 has only the first parts, the first three words of a result, and no mark. An ended run of 2.7
# has no mark either. The folders of both have the run's plain name, which has no site.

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

# Sets $identity to a text that only the living process $1 has. Its number alone can be reused. Also sets $parent.
identify() {
  read -r fields <"/proc/$1/stat" && read -r boot </proc/sys/kernel/random/boot_id || return
  set -- "${fields%% *}" ${fields##*) }
  identity="$1 ${21} $boot" parent=$3
  [ "$2" != Z ]
}

is_alive() {
  get "$1" && identify "${value%% *}" && [ "$identity" = "$value" ]
}

is_active() {
  is_alive supervisor || is_alive command || is_alive killer
}

# -- ending a run ------------------------------------------------------------------------------------------------------

# Sends SIGTERM to the run's processes, and SIGKILL after $2 centiseconds. Waits until they are gone. $1 is the cause.
# If another process is doing that, this only shortens the grace period.
end_run() {
  is_alive command || is_hidden || get cancelled || return
  read_clock
  kill_at=$((now + $2))
  get kill_at && [ "$value" -le $kill_at ] || put kill_at $kill_at
  is_alive killer && return
  identify self && put killer "$identity"
  get cancelled && signals= || { put cancelled "$1"; signals="TERM CONT"; }
  prepare_search || return
  # The search comes first, because a child cannot be traced to a parent that has exited.
  while search; do
    read_clock
    get kill_at && kill_at=$value
    [ $now -lt "$kill_at" ] || signals="$signals KILL"
    for signal in $signals; do
      for group in $groups; do kill "-$signal" "-$group"; done
    done
    signals=
    if [ $now -lt $((kill_at + 200)) ]; then pause 0.2; else sleep 2; fi
  done
}

# Succeeds if the command lives, but hidepid hides it, as it hides sudo. Sets $value to its number.
is_hidden() {
  is_alive supervisor && get command && value=${value%% *} && [ ! -r "/proc/$value/stat" ] && kill -0 "$value"
}

prepare_search() {
  get command || return
  set -- $value
  born=$2 sessions=" " unmarked=" " reaper=1 mark=
  if is_alive command || ! identify "$1"; then sessions=" $1 "; fi
  # The supervisor is an orphan, so its parent gets the run's orphans too.
  is_alive supervisor && reaper=$parent
  if get mark; then mark=$value; fi
}

# Sets $sessions and $groups to those of the run's processes. Fails if there are none.
# A session is the run's if it was so before, or if one of its processes is a child of the run or a marked orphan.
search() {
  known=$sessions sessions=" " groups=" " members=" "
  is_hidden && sessions=" $value " groups=" $value " members=" $value "
  for process in $(list_processes); do
    IFS=,
    set -- $process
    unset IFS
    [ "$1" -ge "$born" ] || continue
    has "$known$sessions" "$5" || has "$members" "$3" || is_marked_orphan "$2" "$3" || continue
    members="$members$2 "
    has "$groups" "$4" || groups="$groups$4 "
    has "$sessions" "$5" || sessions="$sessions$5 "
  done
  [ "$members" != " " ]
}

# Prints START,PID,PARENT,GROUP,SESSION of each living process. The oldest come first, so a parent is found before its
# children, and a script gets a signal before it can go on to its next step.
list_processes() {
  n='\([0-9]*\)'
  cat /proc/[0-9]*/stat |
    LC_ALL=C sed -n "s/^$n .*) [^ZX] $n $n $n \([^ )]* \)\{15\}$n [^)]*\$/\6,\1,\2,\3,\4/p" |
    LC_ALL=C sort -t, -k1,1n -k2,2n
}

has() {
  case $1 in *" $2 "*) ;; *) return 1 ;; esac
}

# Succeeds if the process $1, whose parent is $2, is an orphan that has the run's output or its id.
is_marked_orphan() {
  has " 1 $reaper " "$2" && ! has "$unmarked" "$1" || return
  for pipe in "$folder/stdout.pipe" "$folder/stderr.pipe"; do
    [ "/proc/$1/fd/1" -ef "$pipe" ] || [ "/proc/$1/fd/2" -ef "$pipe" ] && return
  done
  [ "$mark" ] && has " $(tr '\0' ' ' <"/proc/$1/environ")" "CRONSTABLE_RUN_ID=$mark" && return
  unmarked="$unmarked$1 "
  return 1
}

# -- the supervisor ----------------------------------------------------------------------------------------------------

# Runs the shell code on standard input, and stores the streams that $1 names.
# $2 is the timeout or "-", and $3 its grace period, both in centiseconds.
# The command writes to pipes, because opening /dev/stdout would empty a file.
do_supervise() {
  identify $$ && put supervisor "$identity" || exit
  exec >/dev/null 2>&1
  store stdout "$1" <"$folder/stdout.pipe" &
  store stderr "$1" <"$folder/stderr.pipe" &
  read_clock
  began=$now
  [ "$2" = - ] || time_out $((began + $2)) "$3" &
  # A command in the background would ignore SIGINT and SIGQUIT.
  (exec setsid /bin/sh "$folder/script" execute "$folder" >"$folder/stdout.pipe" 3>"$folder/stderr.pipe")
  code=$?
  read_clock
  took=$((now - began)) cancelled=no
  if get cancelled; then
    took=- cancelled=$value
    while is_alive killer; do pause 0.2; done
    # The killer may have died.
    (end_run yes "$3")
    while is_alive killer; do pause 0.2; done
    read_clock
  fi
  wait_for_output
  # A file system that copies on write needs free space even for this.
  until put result "$code $took $output $cancelled$states $((now - began))" || [ ! -d "$folder" ]; do sleep 1; done
  cd "$folder" && rm -f script supervisor command cancelled killer kill_at ./*.state ./*.pipe
  # Stop storing what the command's background children print.
  kill -s TERM 0
}

# Ends the run at the time $1. It sleeps in steps, because sleep does not count the time in which a machine is suspended.
time_out() {
  while is_active; do
    read_clock
    if [ $now -ge "$1" ] && get command; then
      end_run timeout "$2"
      return
    fi
    left=$((($1 - now) / 100))
    if [ $left -gt 0 ]; then sleep $((left < 60 ? left : 60)); else pause 0.05; fi
  done
}

# The command's stderr is descriptor 3 until its exec, because bash warns of a locale that is not installed.
do_execute() {
  identify $$ && put command "$identity" && exec /bin/sh
}

# Stores standard input as the stream $1, if $2 names it. Drops what it cannot store, so that the command goes on.
# Only dd gets SIGTERM. The shell must not catch it, because the next read of BusyBox 1.38 would never return.
store() {
  trap '' TERM
  state=none
  case $2 in *"$1"*) write_parts "$folder/$1" || state=cut ;; esac
  get result || put "$1.state" $state
  exec cat
}

# Copies standard input to parts of 3 to 4 MiB. Unlike head, dd neither holds output back nor reads too far.
write_parts() {
  part=$1 offset=0 older= oldest=
  until get result; do
    # The dd of uutils must not write the file: it empties it, and with conv=notrunc it holds output back.
    report=$(exec 3>&1 && copy_piece 2>&3 | cat >>"$part") || return
    case $report in
      0+0*) return 0 ;;
      *"records in"*) ;;
      *) return 1 ;;
    esac
    state=some
    if size=$(stat -c %s "$part") && [ "$size" -ge 3145728 ]; then
      [ "${oldest:-$1}" = "$1" ] || rm -f "$oldest"
      offset=$((offset + size))
      oldest=$older older=$part part=$1.$offset
    fi
  done
}

# Without of=, the dd of an older uutils drops parts of long lines.
copy_piece() {
  trap - TERM
  export LC_ALL=C
  exec dd bs=8192 count=128 of=/proc/self/fd/1
}

# Sets $output and $states. A background child can keep a stream open, so this waits only for two seconds.
wait_for_output() {
  for delay in 0.01 0.04 0.15 0.3 0.5 0.5 0.5; do
    get stdout.state && get stderr.state && break
    pause $delay
  done
  output=whole states=
  for stream in stdout stderr; do
    get $stream.state || value=open
    states="$states $value"
    set -- "$folder/$stream".[0-9]*
    [ "$value" = cut ] || [ -e "$1" ] && output=cut
  done
}

# -- the daemon's requests ---------------------------------------------------------------------------------------------

# Starts the shell code $1, and follows it. The daemon sets $script, and the login sets $cronstable_login.
# Arguments: CODE STREAMS NOTE SECONDS-SINCE-LOGIN CLEAN-UP RUN-ID TIMEOUT GRACE
do_start() {
  [ "$5" = no ] || clean_up </dev/null >/dev/null &
  identify $$ || refuse "it has no /proc of Linux"
  for program in cat dd find head mkdir mkfifo rm sed setsid sleep sort stat tail tr; do
    command -v $program >/dev/null || refuse "it lacks the program $program"
  done
  error=$(umask 077 && mkdir -p "${folder%/*}" 2>&1 && mkdir "$folder" 2>&1) || {
    [ -d "$folder" ] && echo exists && exit
    refuse "$error"
  }
  (create_files "$3" "$6") || undo "it cannot write to ${folder%/*}; its disk may be full"
  read_clock
  [ $((now / 100 - ${cronstable_login%.*})) -le "$4" ] || undo "the start reached it too late"
  unset cronstable_login
  # The second setsid leads a process group, so it forks. The substitution ends when the supervisor closes its output.
  error=$(printf %s "$1" | setsid setsid /bin/sh "$folder/script" supervise "$folder" "$2" "$7" "$8" 2>&1)
  # The supervisor removes its file only after the run.
  get supervisor || [ ! -e "$folder/supervisor" ] || undo "its supervisor did not start: $error"
  do_follow
}

create_files() {
  umask 077
  cd "$folder" && printf %s "$script" >script && printf %s "$1" >note && : >stdout && : >stderr || return
  echo "$2" >mark || return
  for file in result supervisor command cancelled killer kill_at stdout.state stderr.state; do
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

# Answers one request per line. Only a cancel may arrive before the last answer is complete.
do_follow() {
  echo following
  while read -r request first second rest; do
    case $request in
      watch) watch "$first" "$second" "$rest" & ;;
      read) send "$second" "$rest" <"$folder/$first" || echo data gone ;;
      cancel) do_cancel "$first" >/dev/null ;;
      discard) do_discard ;;
      *) exit ;;
    esac
    # This makes the shell forget its ended jobs.
    jobs >/dev/null
  done
}

# Prints the status once it differs from $3, or after $2 pauses of $1 seconds.
watch() {
  polls=0 status=$3
  while [ "$status" = "$3" ] && [ $polls -lt "$2" ]; do
    [ "$1" = 0 ] || pause "$1"
    polls=$((polls + 1))
    read_status
  done
  printf 'status %s\n' "$status"
}

# Sets $status to "STATE FILE=SIZE...". STATE is alive, ending, "ended RESULT", lost or unknown.
read_status() {
  # In this order, a run that ends meanwhile neither looks lost nor loses its last output.
  if ! is_active; then status=lost; elif get cancelled; then status=ending; else status=alive; fi
  if get result; then status="ended $value"; fi
  [ -d "$folder" ] || status=unknown
  for part in $(cd "$folder" && stat -c %n=%s stdout stderr std???.[0-9]*); do status="$status $part"; done
}

# Sends $2 bytes of standard input, from the offset $1. Zeros keep that length if the file is emptied meanwhile.
send() {
  echo data follows
  tail -c "+$(($1 + 1))" | cat - /dev/zero | head -c "$2" || exit
}

do_status() {
  watch 0 1 ""
}

# Removes the output of an ended run. A line stays in its place, so that another daemon's failsWhen has the same result.
do_discard() {
  if get result; then
    rm -f "$folder"/std???.[0-9]* "$folder/killer" "$folder/kill_at"
    for part in "$folder/stdout" "$folder/stderr"; do
      [ -s "$part" ] && echo "[... the output was removed after a daemon had recorded the run ...]" >"$part"
    done
  fi
  echo accepted
}

# Looks for the run with the id $1 in the folders of all sites, and then under its plain name, which is in $folder.
do_find() {
  plain=$folder
  for folder in "${plain%-*}"?*"-${plain##*-}"; do
    get mark && [ "$value" = "$1" ] && print_found && return
  done
  folder=$plain
  if [ -d "$folder" ] && [ ! -L "$folder" ]; then print_found; else echo unknown; fi
}

print_found() {
  printf 'found %s %s\n' "${folder##*/}" "$(cat "$folder/note")"
}

# Ends the run, by force after $1 centiseconds. That goes on without the connection.
do_cancel() {
  while is_alive supervisor && ! get command; do pause 0.05; done
  if is_active; then
    trap '' HUP
    (exec >/dev/null && end_run yes "$1") &
  fi
  echo accepted
}

action=$1 folder=$2
shift 2
"do_$action" "$@"
