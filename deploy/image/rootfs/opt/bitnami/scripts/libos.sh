# The general functions that the scripts of Bitnami's Helm chart call.
info() { echo "INFO ==> $*" >&2; }
warn() { echo "WARN ==> $*" >&2; }
error() { echo "ERROR ==> $*" >&2; }
debug() { ! is_boolean_yes "${BITNAMI_DEBUG:-}" || echo "DEBUG ==> $*" >&2; }

is_boolean_yes() {
  local word="${1:-}"
  [[ "${word,,}" =~ ^(1|yes|true)$ ]]
}

is_empty_value() { [ -z "${1:-}" ]; }

# retry_while COMMAND [TRIES [PAUSE_SECONDS]]
retry_while() {
  local words left="${2:-12}"
  read -ra words <<<"$1"
  until "${words[@]}"; do
    ((--left > 0)) || return 1
    sleep "${3:-5}"
  done
}

# replace_in_file FILE PATTERN REPLACEMENT. It keeps the file itself, which may be a mount point.
replace_in_file() {
  local text separator=$'\x1f'
  text="$(sed -E "s$separator$2$separator$3${separator}g" "$1")" && printf '%s\n' "$text" >"$1"
}
