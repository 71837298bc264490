#!/usr/bin/env bash
# Print the copyright file of the Debian package or the image, with the license files of all that it bundles.
# Usage: licenses.sh INTRODUCTION ENVIRONMENT [ROOT], where ROOT is the directory in which a package is assembled.
set -euo pipefail
cat "$1"
find "${3:-}$2" -type f -regextype posix-extended -regex '.*\.dist-info/(licenses/|sboms/|LICEN[CS]E).*' -printf " $2/%P\n" | sort
