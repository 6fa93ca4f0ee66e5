#!/bin/sh
# The $SHELL of ssh, which calls it as `shell.sh -c COMMAND` for ProxyJump and ProxyCommand.
#
# It keeps the ssh of a jump host from sharing its connection, unless ControlPersist is set. Such a connection would end
# with the first login, and take the others with it. The options of the outer ssh do not reach the inner one.

command=${2#exec }
program=${command%% *} arguments=${command#* }
if [ "$command" != "$2" ] && [ "${program##*/}" = ssh ]; then
  case $(eval "exec $program -G $arguments" </dev/null 2>/dev/null) in
    *"controlpersist no"*) set -- -c "exec $program -oControlMaster=no $arguments" ;;
  esac
fi
exec /bin/sh "$@"
