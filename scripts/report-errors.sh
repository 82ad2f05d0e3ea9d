# With `set -e`, a failed command ends a script, and many commands fail without a message. A script that sources this
# file then says which command it was.
# shellcheck shell=bash

report_failed_command() {
    local status=$1 command=$2 file=$3 line=$4
    # Without -e the script goes on, and a subshell leaves the report to its parent.
    [[ $- == *e* && $BASH_SUBSHELL -eq 0 ]] || return 0
    printf '%s: stopped, because this command ended with code %s: %s (%s, line %s)\n' \
        "$0" "$status" "$command" "${file##*/}" "$line" >&2
}
set -o errtrace
trap 'report_failed_command "$?" "$BASH_COMMAND" "${BASH_SOURCE[0]:-$0}" "$LINENO"' ERR
