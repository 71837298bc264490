// A command in the bin directory of a server. It runs MODULE with the Python that lies beside it.
//
// The first line of a script cannot name a relative interpreter, and a shell would change the environment
// that `kvorumctl lock` passes on to the user's program.

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <unistd.h>

static int fail(const char *command, const char *path) {
  fprintf(stderr, "%s: cannot run %s: %s\n", command, path, strerror(errno));
  return 127;
}

int main(int count, char *given[]) {
  char *command = (char *)getauxval(AT_EXECFN);  // the path that a script would get as its name
  char bin[PATH_MAX], python[PATH_MAX + 32], start[PATH_MAX + 32];
  if (!realpath(command, bin)) return fail(command, command);
  *strrchr(bin, '/') = '\0';
  sprintf(python, "%s/python3", bin);
  sprintf(start, "%s/../lib/start.py", bin);

  // With -I, Python ignores its variables, the user's site directory and the current directory.
  char *first[] = {python, "-I", start, MODULE, command};
  constexpr int FIRST = sizeof first / sizeof *first;
  char **arguments = calloc(FIRST + count + 1, sizeof *arguments);
  if (!arguments) return fail(command, python);
  memcpy(arguments, first, sizeof first);
  for (int index = 1; index < count; index++) arguments[FIRST + index - 1] = given[index];
  execv(python, arguments);
  return fail(command, python);
}
