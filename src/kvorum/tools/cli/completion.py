"""Scripts that complete commands, flags, values and file names in four shells.

They call the program with ``__complete`` and the words of the line, and it prints what can follow. If it
prints nothing, the shell completes file names.
"""

from collections.abc import Sequence
from typing import Final

from kvorum.tools.cli.arguments import CommandNode, find_command, takes_next
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError

COMPLETE: Final = "__complete"

_FORMATS: Final = ("fields", "json", "protobuf", "simple", "table")
_VALUES: Final = {
    "--write-out": _FORMATS,
    "-w": _FORMATS,
    "--consistency": ("l", "s"),
    "--order": ("ASCEND", "DESCEND"),
    "--sort-by": ("CREATE", "KEY", "MODIFY", "VALUE", "VERSION"),
    "--load": ("small", "medium", "large", "xLarge"),
}

SCRIPTS: Final = {
    "bash": """\
_PROGRAM() {
    local IFS=$'\\n' line=${COMP_LINE-} previous= word words=()
    # bash splits words at =, : and @, so join the parts that no space separates.
    for word in "${COMP_WORDS[@]:0:COMP_CWORD+1}"; do
        if [[ $line != [[:space:]]* && ($word == [=:@]* || $previous == *[=:@]) ]]; then
            words[${#words[@]}-1]+=$word
        else
            words+=("$word")
        fi
        line=${line#*"$word"} previous=$word
    done
    COMPREPLY=($(PROGRAM __complete "${words[@]:1}" 2>/dev/null | cut -f1))
    if [[ $word != -*=* ]]; then COMPREPLY=("${COMPREPLY[@]#*=}"); fi
}
complete -o default -F _PROGRAM PROGRAM""",
    "zsh": """\
#compdef PROGRAM
_PROGRAM() {
    local -a found
    found=("${(@f)$(PROGRAM __complete "${(@)words[2,CURRENT]}" 2>/dev/null | sed 's/:/\\\\:/g; s/\\t/:/')}")
    [[ -n "$found" ]] && _describe PROGRAM found && return
    compset -P 1 '-*='
    _files
}
compdef _PROGRAM PROGRAM
# If zsh has loaded this file from fpath, the first completion is already under way.
if [[ $funcstack[1] == _PROGRAM && $zsh_eval_context[-1] != file ]]; then _PROGRAM; fi""",
    "fish": """\
function __PROGRAM_find
    set -g __PROGRAM_found (PROGRAM __complete (commandline -opc)[2..] (commandline -ct) 2>/dev/null)
    set -q __PROGRAM_found[1]
end
complete -c PROGRAM -n __PROGRAM_find -f -a '$__PROGRAM_found'""",
    "powershell": """\
Register-ArgumentCompleter -Native -CommandName PROGRAM -ScriptBlock {
    param($word, $line, $position)
    $words = @($line.CommandElements | Select-Object -Skip 1 | ForEach-Object { "$_" })
    if ($word -eq '') { $words += '""' }
    PROGRAM __complete @words 2>$null | ForEach-Object {
        $name, $help = $_ -split "`t", 2
        [System.Management.Automation.CompletionResult]::new($name, $name, 'ParameterValue', "$name $help")
    }
}""",
}


def candidates(words: Sequence[str], root: CommandNode) -> list[str]:
    """Return what can stand in place of the last word, each with a tab and a description."""
    *before, last = words or [""]
    last = last.strip('"')  # PowerShell cannot pass an empty word
    if "--" in before:
        return []
    flag, equals, begun = last.partition("=")
    if equals:
        return [f"{flag}={value}" for value in _VALUES.get(flag, ()) if value.startswith(begun)]
    if before and before[-1] in _VALUES:
        return [value for value in _VALUES[before[-1]] if value.startswith(last)]
    try:
        command, _, _ = find_command(before, root, "")
    except CtlError:
        return []
    if before and takes_next(before[-1], command):
        return []
    if last.startswith("-"):
        found = {f"--{option.name}": option.help for option in command.options}
        found["--help"] = "print this help"
    else:
        found = {name: child.help for name, child in command.commands.items()}
    return [f"{name}\t{text}" for name, text in sorted(found.items()) if name.startswith(last)]


def script(words: Sequence[str], program: str) -> str:
    """Return the script for the shell that the only word names. Raises CtlError."""
    if len(words) != 1:
        raise CtlError(EXIT_ERROR, f"accepts 1 arg(s), received {len(words)}")
    if words[0] not in SCRIPTS:
        raise CtlError(EXIT_ERROR, f'invalid argument "{words[0]}" for "{program} completion"')
    return SCRIPTS[words[0]].replace("PROGRAM", program)
