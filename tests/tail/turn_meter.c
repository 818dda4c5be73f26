/* Preloaded into a node of one shard. It counts what the shard asks of the C library, and keeps the highest
 * counts in the file $TURN_METER, which several nodes may share. turn_meter.py describes the counts. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <malloc.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* In the order of `Work` in turn_meter.py. */
enum { ALLOCATIONS, FREES, ALLOCATED_BYTES, COMPARISONS, COPIED_BYTES, TRANSFERRED_BYTES, KINDS };
/* An optimised build does shorter copies and compares ids without a call, so neither counts in any build. */
enum { COPY_BYTES_MIN = 1024, ID_BYTES = 16 };
/* Tables and encoders reserve such blocks so that they never move, and fill them in later steps. */
enum { RESERVATION_BYTES_MIN = 1 << 20 };

static struct {
    int64_t step[KINDS], turn[KINDS], turn_ns;
} *highest;

static __thread __attribute__((tls_model("initial-exec"))) struct {
    bool is_shard;
    clockid_t last_clock;
    uintptr_t stack;
    size_t stack_bytes;
    int64_t step[KINDS], turn[KINDS], turn_began_ns;
} own;

/* The C library's own version of a function. */
#define NEXT(name) ({ static void *found; (__typeof__(&name))(found ?: (found = dlsym(RTLD_NEXT, #name))); })

__attribute__((constructor)) static void map_counts(void) {
    int file = open(getenv("TURN_METER"), O_RDWR | O_CLOEXEC);
    highest = mmap(NULL, sizeof *highest, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (highest == MAP_FAILED) abort();
    close(file);
}

/* A thread names itself when it starts. */
int pthread_setname_np(pthread_t thread, const char *name) {
    if (strcmp(name, "core-0") == 0) {
        pthread_attr_t attributes;
        void *stack;
        if (pthread_getattr_np(thread, &attributes)) abort();
        pthread_attr_getstack(&attributes, &stack, &own.stack_bytes);
        pthread_attr_destroy(&attributes);
        own.stack = (uintptr_t)stack;
        own.is_shard = true;
    }
    return NEXT(pthread_setname_np)(thread, name);
}

static void raise_to(int64_t *shared, int64_t value) {
    int64_t seen = __atomic_load_n(shared, __ATOMIC_RELAXED);
    while (value > seen && !__atomic_compare_exchange_n(shared, &seen, value, true, 0, 0)) {}
}

static void end_step(void) {
    for (int kind = 0; kind < KINDS; kind++) {
        raise_to(&highest->step[kind], own.step[kind]);
        own.turn[kind] += own.step[kind];
        own.step[kind] = 0;
    }
}

static void end_turn(void) {
    end_step();
    for (int kind = 0; kind < KINDS; kind++) {
        raise_to(&highest->turn[kind], own.turn[kind]);
        own.turn[kind] = 0;
    }

    struct timespec used;
    NEXT(clock_gettime)(CLOCK_THREAD_CPUTIME_ID, &used);
    int64_t now_ns = used.tv_sec * 1000000000LL + used.tv_nsec;
    raise_to(&highest->turn_ns, now_ns - own.turn_began_ns);
    own.turn_began_ns = now_ns;
}

/* The reactor reads the monotonic clock and then the wall clock before each step. Within a step only a log
 * line reads a clock, and only the second. */
int clock_gettime(clockid_t clock, struct timespec *time) {
    if (own.is_shard && own.last_clock == CLOCK_MONOTONIC && clock == CLOCK_REALTIME) end_step();
    own.last_clock = clock;
    return NEXT(clock_gettime)(clock, time);
}

int epoll_wait(int poller, struct epoll_event *events, int count, int timeout_ms) {
    if (own.is_shard) end_turn();
    return NEXT(epoll_wait)(poller, events, count, timeout_ms);
}

long syscall(long number, ...) {
    va_list list;
    va_start(list, number);
    long words[6];
    for (int at = 0; at < 6; at++) words[at] = va_arg(list, long);
    va_end(list);

    if (own.is_shard && number == SYS_io_uring_enter) end_turn();
    return NEXT(syscall)(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}

/* `dlsym` allocates, so these call the C library by its other names. */
void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t), *__libc_realloc(void *, size_t);
void __libc_free(void *);

static void count_allocation(size_t bytes) {
    own.step[ALLOCATIONS]++;
    own.step[ALLOCATED_BYTES] += bytes < RESERVATION_BYTES_MIN ? bytes : 0;
}

void *malloc(size_t bytes) {
    count_allocation(bytes);
    return __libc_malloc(bytes);
}

void *calloc(size_t items, size_t bytes) {
    count_allocation(items * bytes);
    return __libc_calloc(items, bytes);
}

/* Only the growth counts, because a large block moves without a copy. */
void *realloc(void *block, size_t bytes) {
    size_t before = malloc_usable_size(block);
    count_allocation(bytes > before ? bytes - before : 0);
    return __libc_realloc(block, bytes);
}

int posix_memalign(void **block, size_t alignment, size_t bytes) {
    count_allocation(bytes);
    return NEXT(posix_memalign)(block, alignment, bytes);
}

void free(void *block) {
    own.step[FREES] += block != NULL;
    __libc_free(block);
}

int memcmp(const void *one, const void *other, size_t bytes) {
    own.step[COMPARISONS] += bytes != ID_BYTES;
    return NEXT(memcmp)(one, other, bytes);
}

int bcmp(const void *one, const void *other, size_t bytes) {
    own.step[COMPARISONS] += bytes != ID_BYTES;
    return NEXT(memcmp)(one, other, bytes);
}

static bool is_on_stack(const void *address) {
    return (uintptr_t)address - own.stack < own.stack_bytes;
}

/* An optimised build avoids most moves of values over the stack, so those count in no build. */
static void count_copy(const void *to, const void *from, size_t bytes) {
    if (bytes >= COPY_BYTES_MIN && !is_on_stack(to) && !is_on_stack(from)) own.step[COPIED_BYTES] += bytes;
}

void *memmove(void *to, const void *from, size_t bytes) {
    count_copy(to, from, bytes);
    return NEXT(memmove)(to, from, bytes);
}

void *memcpy(void *to, const void *from, size_t bytes) __attribute__((alias("memmove")));

void *memset(void *to, int value, size_t bytes) {
    count_copy(to, to, bytes);
    return NEXT(memset)(to, value, bytes);
}

static ssize_t count_transfer(ssize_t bytes) {
    if (bytes > 0) own.step[TRANSFERRED_BYTES] += bytes;
    return bytes;
}

ssize_t recv(int socket, void *into, size_t bytes, int flags) {
    return count_transfer(NEXT(recv)(socket, into, bytes, flags));
}

ssize_t sendmsg(int socket, const struct msghdr *message, int flags) {
    return count_transfer(NEXT(sendmsg)(socket, message, flags));
}

ssize_t send(int socket, const void *from, size_t bytes, int flags) {
    return count_transfer(NEXT(send)(socket, from, bytes, flags));
}

/* Passing on pages takes a quarter of the time of a copy. */
ssize_t splice(int from, loff_t *from_offset, int to, loff_t *to_offset, size_t bytes, unsigned flags) {
    ssize_t moved = NEXT(splice)(from, from_offset, to, to_offset, bytes, flags);
    count_transfer(moved / 4);
    return moved;
}

ssize_t sendfile(int socket, int file, off_t *offset, size_t bytes) {
    return count_transfer(NEXT(sendfile)(socket, file, offset, bytes));
}
