#!/usr/bin/env bash
# Succeeds if a page shows what its commands have printed, and prints the difference otherwise.
#
#   compare.sh SHOWN PRINTED
#
# The two files must be equal, apart from the order of a table's rows and from what varies.sed masks.
# A page marks what it leaves out with `…`: alone that stands for any lines, and within a line for a part of that line.
set -euo pipefail
export LC_ALL=C

normalize() {
  sed --regexp-extended --file "$(dirname "$0")/varies.sed" "$1" |
    awk '/^│/ { print | "sort"; next } { close("sort"); print; fflush() }'
}

shown=$(normalize "$1")
printed=$(normalize "$2")
if [ "$shown" = … ]; then
  echo "the page leaves everything out"
  exit 1
fi

newline=$'\n' pattern=
while IFS= read -r line; do
  if [ "$line" = … ]; then pattern+="(.*$newline)?"; else pattern+=${line//…/[^$newline]*}$newline; fi
done < <(printf '%s\n' "$shown" | sed 's/[][\\.*+?(){}|^$]/\\&/g')

[[ $printed$newline =~ ^$pattern$ ]] || diff --unified --label shown --label printed <(echo "$shown") <(echo "$printed")
