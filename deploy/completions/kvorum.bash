# The fallback of bash-completion 2.11 does not complete file names after --flag=, but bash's own completion does.
complete -o bashdefault -o default kvorum
