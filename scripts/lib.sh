# Helper functions for the other scripts. Sourcing this file changes to the root of the source tree.
# No script may depend on a terminal, the working directory or an environment variable.
cd "$(dirname "${BASH_SOURCE[0]}")/.."
root=$PWD

say() { printf '%s\n' "$*" >&2; }
die() { say "${0##*/}: $*"; exit 1; }

# Prints the comment at the top of the script, or the comment above the function of the current subcommand.
subcommand=
help() {
    awk -v name="$subcommand" 'NR == 1 { next }
        /^#/ { text = text substr($0, 3) "\n"; next }
        name == "" || $1 == "subcommand_" name "()" { printf "%s", text; exit }
        { text = "" }' "$root/scripts/${0##*/}"
}
usage_error() { say "${0##*/}: $*"; say "hint: scripts/${0##*/} ${subcommand:+$subcommand }--help"; exit 2; }

# If the first argument is NAME and the script defines subcommand_NAME, runs that function and exits.
run_subcommand() {
    declare -F "subcommand_${1:-}" >/dev/null || return 0
    subcommand=$1
    case ${2:-} in -h | --help) help ;; *) "subcommand_$1" "${@:2}" ;; esac
    exit
}

# `now` prints the time in seconds since the epoch. `since START` prints the seconds that have elapsed since START.
now() { date +%s.%3N; }
since() { awk -v a="$1" -v b="$(now)" 'BEGIN { printf "%.1f", b - a }'; }

# step NAME COMMAND...: prints NAME, runs COMMAND and prints the elapsed time.
step() {
    local name=$1 begin
    shift
    begin=$(now)
    say "== $name"
    "$@"
    say "   $name: $(since "$begin") s"
}

# Prints the build directory of a preset.
build_dir_of() { echo "$root/build-$1"; }
