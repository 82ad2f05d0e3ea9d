/* With LD_PRELOAD: a thread that calls poll in a busy loop waits up to 1 ms in each call. An event still wakes it at once. */
#define _GNU_SOURCE
#include <poll.h>

/* A thread that has work to do may find no event a few times. */
constexpr int FREE_CALLS = 3;

static thread_local int empty_calls;

int poll(struct pollfd *files, nfds_t count, int timeout_ms) {
    bool is_busy_loop = timeout_ms == 0 && empty_calls == FREE_CALLS;
    int wait_ms = is_busy_loop ? 1 : timeout_ms;
    struct timespec wait = {.tv_sec = wait_ms / 1000, .tv_nsec = wait_ms % 1000 * 1'000'000L};
    int events = ppoll(files, count, wait_ms < 0 ? nullptr : &wait, nullptr);

    if (timeout_ms != 0 || events != 0) {
        empty_calls = 0;
    } else if (!is_busy_loop) {
        empty_calls++;
    }
    return events;
}
