/* Preloaded into a node of one shard. It keeps the most CPU time, in nanoseconds, that the shard has used
 * between two entries into its ring, in the eight bytes of the file $LONGEST_TURN. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>

static long (*libc_syscall)(long, ...);
static volatile int64_t *longest_ns;

__attribute__((constructor)) static void prepare(void) {
    libc_syscall = dlsym(RTLD_NEXT, "syscall");
    int file = open(getenv("LONGEST_TURN"), O_RDWR | O_CLOEXEC);
    longest_ns = mmap(NULL, sizeof *longest_ns, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (longest_ns == MAP_FAILED) abort();
}

static void end_turn(void) {
    static __thread char name[16];
    static __thread int64_t began_ns;
    if (!name[0]) pthread_getname_np(pthread_self(), name, sizeof name);
    if (strcmp(name, "core-0") != 0) return;

    struct timespec used;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &used);
    int64_t now_ns = used.tv_sec * 1000000000LL + used.tv_nsec;
    if (now_ns - began_ns > *longest_ns) *longest_ns = now_ns - began_ns;
    began_ns = now_ns;
}

long syscall(long number, long a, long b, long c, long d, long e, long f) {
    if (number == SYS_io_uring_enter) end_turn();
    return libc_syscall(number, a, b, c, d, e, f);
}
