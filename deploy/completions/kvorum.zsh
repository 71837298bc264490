#compdef kvorum
# Unlike fish, zsh does not complete file names after --flag= by itself.
compset -P 1 '-*='
_files
