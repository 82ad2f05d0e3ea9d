/* With LD_PRELOAD: kills the process before its KILL_AT-th change of a name that contains KILL_PATH. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/types.h>

static void step(const char *path) {
    static _Atomic int steps;
    if (strstr(path, getenv("KILL_PATH")) && ++steps == atoi(getenv("KILL_AT"))) raise(SIGKILL);
}

#define WRAP(name, parameters, arguments) \
    int name parameters { step(path); return ((int (*) parameters)dlsym(RTLD_NEXT, #name)) arguments; }

WRAP(rename, (const char *path, const char *to), (path, to))
WRAP(mkdir, (const char *path, mode_t mode), (path, mode))
WRAP(rmdir, (const char *path), (path))
WRAP(unlink, (const char *path), (path))
WRAP(unlinkat, (int folder, const char *path, int flags), (folder, path, flags))
