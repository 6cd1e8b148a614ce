#!/bin/sh
# Appends each line of standard input exactly once, with only sh and curl (docs/recipes/retry.md). After a failure, run
# it again with the same NAME and the same input.
#
# usage: sh append_lines.sh URL NAME < FILE

set -eu
case $#:${2-} in
2: | 2:*[!A-Za-z0-9._-]*) echo "NAME must consist of letters, digits and ._-" >&2; exit 2 ;;
2:*) url=$1 name=$2 ;;
*) echo "usage: sh append_lines.sh URL NAME < FILE" >&2; exit 2 ;;
esac

# Prints one field of the JSON object in $response.
field() {
    value=${response#*\""$1"\":}
    value=${value#\"}
    echo "${value%%[\",\}]*}"
}

# Posts the body $2 to the path $1 until there is a definite response.
post() {
    while true; do
        response=$(printf %s "$2" | curl -sS -m 15 -w ' %{http_code}' --data-binary @- "$url$1") || response=lost
        case ${response##* } in
        200) return ;;
        lost | 408 | 429 | 5??) echo "retrying: $response" >&2; sleep 1 ;;
        *) echo "$response" >&2; exit 1 ;;
        esac
    done
}

post "/v1/producers?name=$name" ""
if [ "$(field uncertain)" != false ]; then
    echo "the cluster no longer knows how many lines $name has appended" >&2
    exit 1
fi
producer="producer=$(field id)&key=$(field key)&epoch=$(field epoch)"
sequence=$(field last_sequence)
committed=$(field records)

number=0
while IFS= read -r line; do
    number=$((number + 1))
    if [ "$number" -gt "$committed" ]; then
        sequence=$((sequence + 1))
        post "/v1/records?$producer&sequence=$sequence" "$line"
    fi
done
if [ -n "$line" ]; then
    echo "the last line may be unfinished, so it was not appended; end it with a newline, and run this again" >&2
    exit 1
fi
if [ "$number" -lt "$committed" ]; then
    echo "the input has $number lines, but $name has appended $committed" >&2
    exit 1
fi
echo "appended $((number - committed)) of $number lines"
